// Package amqp10 connects package consumer and the outbox to an AMQP 1.0 broker. It is tested
// against RabbitMQ 4, where a queue's address is "/queues/NAME", against Artemis, and against an
// emulation of Azure Service Bus.
//
// # Bodies
//
// Message.Raw is an *amqp.Message, which has the typed value. Message.Body holds the bytes of data
// sections, or of a body that is a string or binary. A null body is empty. Any other body is JSON, so
// a JMS producer's map arrives as {"id":"o-7","total":1200}:
//
//	AMQP value                      JSON
//	map with string or symbol keys  an object with sorted names and no white space
//	map with other keys             an array of [key, value] pairs, sorted by their JSON text
//	list or array                   an array
//	sequence sections               one array with the items of all sections
//	integer, float, boolean, null   the JSON value; integers are exact
//	NaN and the infinities          "NaN", "+Inf" and "-Inf"
//	timestamp                       a string such as "2026-01-02T15:04:05.000Z"
//	UUID                            its usual text
//	nested binary                   a Base64 string
//	decimal                         a string with all its digits, such as "12.50" or "125E+3"
//	char                            a string such as "€"
//	described type                  {"descriptor":…,"value":…}
//
// A body whose JSON form is a string has no quotes.
//
// Message.LegacyBody has a typed body as Go's fmt text, such as map[id:o-7 total:1200]. The consumer's
// ID and Digests functions get that text first, because stored records have IDs and digests that were
// derived from it. A function gets the JSON if it fails on the text
// or ignores it, as a JSON parser does. The default digest hashes the text, which shows nested
// timestamps in the worker's time zone. If your workers' zones differ, set Digests to a JSON scheme.
//
// # Types that the AMQP library lacks
//
// Message.Raw, headers and copies have other types in their place:
//
//   - A symbol, decimal or char becomes a string.
//   - A string that is not UTF-8 becomes binary.
//   - An array of lists, decimals, chars or described values becomes a list. So do the other arrays
//     of that message.
//   - The library cannot decode some bodies, such as a list of more than 65,536 items or a map with
//     binary keys. Message.Body is still JSON, but Message.Raw and copies have the original's whole
//     AMQP encoding as data.
//   - A malformed message is dead-lettered as INVALID, with its whole encoding as data. So is one that
//     the library cannot decode and that nests more than 64 levels.
//
// [consumer.MessageID] accepts only text. If your producers send binary message IDs, return Message.ID
// in hexadecimal from your own function.
//
// # Copies
//
// Parked and dead-lettered copies keep the body's type. Duplicate detection would drop them, so a copy
// carries Artemis's _AMQ_DUPL_ID as warifu-saved-_AMQ_DUPL_ID. On Service Bus, it gets a new message ID
// and carries the original in warifu-saved-message-id. The adapter restores both when it reads the copy.
// See https://learn.microsoft.com/azure/service-bus-messaging/duplicate-detection.
package amqp10
