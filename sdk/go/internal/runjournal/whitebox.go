//go:build whitebox

package runjournal

// These names are for the tests in sdk/go/tests, which another module holds.
const (
	ConsumerBytesMax = consumerBytesMax
	EventBytesMax    = eventBytesMax
	DigestsMax       = digestsMax
	ValueBytesMax    = valueBytesMax
	BodyBytesMax     = bodyBytesMax
	TypeBytesMax     = typeBytesMax
	MetadataMax      = metadataMax
	MetadataBytesMax = metadataBytesMax
)
