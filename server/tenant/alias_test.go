package tenant

import "testing"

// An alias is another name for a consumer. Its records are stored under the consumer's own name.
func TestAliasSharesItsConsumersPolicyAndMustBeUnique(t *testing.T) {
	t.Parallel()
	build := func(consumers ...ConsumerConfig) (*Table, error) {
		return NewTable([]Config{{ID: 1, Name: "shop", Strict: true, Consumers: consumers}})
	}
	table, err := build(ConsumerConfig{Name: "old", Hold: true, Aliases: []string{"new"}})
	if err != nil {
		t.Fatal(err)
	}
	// The alias must survive the copy of the table that a store restore causes.
	shop, _ := table.withRestore(Restored{At: 1}, nil).Tenant("shop")
	if c, declared, err := shop.Consumer("new"); err != nil || !declared || !c.Policy.Hold || shop.StoredName("new") != "old" {
		t.Errorf("the alias has policy %+v and stored name %q (error %v), want HOLD and old", c, shop.StoredName("new"), err)
	}
	for name, other := range map[string]ConsumerConfig{
		"a consumer's name": {Name: "new"},
		"another's alias":   {Name: "other", Aliases: []string{"new"}},
		"an invalid name":   {Name: "other", Aliases: []string{"a b"}},
	} {
		if _, err := build(ConsumerConfig{Name: "old", Aliases: []string{"new"}}, other); err == nil {
			t.Errorf("%s was accepted as an alias", name)
		}
	}
}
