package doubt

import "github.com/warifu/warifu/storage/claim"

// admit splits due by whether each record's tenant may use another outbox slot. A tenant may do so
// while it occupies fewer slots than are free. One tenant therefore fills at most half of the
// outbox, and a second tenant half of the rest.
func (o *outbox) admit(due []claim.Record) (admitted, denied []claim.Record) {
	free, held := 0, map[claim.TenantID]int{}
	for i := range o.slots {
		if s := &o.slots[i]; !s.full {
			free++
		} else if s.waiting != nil {
			for key := range s.waiting.Range {
				tenant, _ := key.(claim.TenantID)
				held[tenant]++
			}
		}
	}
	for i := range due {
		if held[due[i].Key.Tenant] < free {
			admitted = append(admitted, due[i])
		} else {
			denied = append(denied, due[i])
		}
	}
	return admitted, denied
}
