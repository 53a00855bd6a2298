//go:build whitebox

package runjournal

// Limits has the size limit of each field of a run, for the tests in sdk/gotests.
var Limits = map[string]int{
	"consumer": consumerBytesMax, "event ID": eventBytesMax, "digests": digestsMax, "digest": valueBytesMax, "result": bodyBytesMax,
	"content type": typeBytesMax, "metadata entries": metadataMax, "metadata": metadataBytesMax,
}
