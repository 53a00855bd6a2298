package amqp10

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Artemis accepts and drops a message for a multicast address that has no queue, and it creates such
// an address for a link to an unknown name. If the link has the capability "queue", Artemis creates
// an anycast queue instead, or refuses the link. It does the same for an address that names its
// queue, as in "ADDRESS::QUEUE".

const (
	queueSeparator    = "::"
	managementAddress = "activemq.management"
	// managementRetry spaces out denied requests, because Artemis logs each.
	managementRetry = time.Minute
)

var asQueue, asTopic = []string{"queue"}, []string{"topic"}

func isArtemis(conn *amqp.Conn) bool {
	return strings.Contains(strings.ToLower(adapter.Text(conn.Properties()["product"])), "artemis")
}

// queueCapabilities returns the capabilities of a link whose address must be a queue.
func queueCapabilities(conn *amqp.Conn, address string) []string {
	if !isArtemis(conn) || strings.Contains(address, queueSeparator) {
		return nil
	}
	return asQueue
}

// checkArtemisNames rejects a destination on the source's address, where it would receive the
// producers' messages.
func checkArtemisNames(n adapter.Names) error {
	source, _, _ := strings.Cut(n.Source, queueSeparator)
	for _, destination := range []string{n.DeadLetter, n.Parking} {
		if address, _, _ := strings.Cut(destination, queueSeparator); address == source {
			return consumer.ConfigError("%q shares the source's address; set DeadLetter and Parking to queues on other addresses", destination)
		}
	}
	return nil
}

// eventCapabilities returns the capabilities of a link that publishes events. On a multicast address,
// "queue" would take them away from the subscribers, so it asks Artemis for the address's type.
func (c *connection) eventCapabilities(ctx context.Context, conn *amqp.Conn, address string) ([]string, error) {
	if queueCapabilities(conn, address) == nil {
		return nil, nil
	}
	if denied := c.managementDenied.Load(); denied != nil && time.Since(*denied) < managementRetry {
		return asQueue, rejectMulticast(ctx, conn, address)
	}
	links, err := openManagement(ctx, conn, managementAddress, "")
	var capabilities []string
	if err == nil {
		defer links.close(ctx)
		capabilities, err = routeOf(ctx, links, address)
	}
	switch {
	case condition(err) == amqp.ErrCondUnauthorizedAccess, condition(err) == "failed": // the latter without the manage permission
		c.managementDenied.Store(new(time.Now()))
		return asQueue, rejectMulticast(ctx, conn, address)
	case err != nil && !errors.Is(err, ErrUnroutable):
		// Drop the condition, which is not about the event's address.
		return nil, fmt.Errorf("ask %s about %q: %s", managementAddress, address, err.Error())
	}
	return capabilities, err
}

// rejectMulticast serves a user that may not manage. Artemis refuses to browse a multicast address as
// a queue, but it does not tell such a user whether the address has subscribers.
func rejectMulticast(ctx context.Context, conn *amqp.Conn, address string) error {
	session, err := conn.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	defer session.Close(ctx) //nolint:errcheck // nothing was sent
	browse := receiverOptions(conn, address)
	browse.SourceDistributionMode = "copy"
	_, err = session.NewReceiver(ctx, address, browse)
	switch condition(err) {
	case amqp.ErrCondIllegalState:
		return &amqp.Error{
			Condition:   amqp.ErrCondUnauthorizedAccess,
			Description: fmt.Sprintf("to publish to the multicast address %q, the user must be allowed to query %s", address, managementAddress),
		}
	case "":
		return err
	}
	return nil // the publishing link reports a missing address or permission
}

func routeOf(ctx context.Context, links *management, address string) ([]string, error) {
	resource := "address." + address
	types, err := attribute[[]string](ctx, links, resource, "routingTypes")
	if err != nil || !slices.Contains(types, "MULTICAST") {
		return asQueue, err
	}
	if !slices.Contains(types, "ANYCAST") {
		bindings, err := attribute[[]string](ctx, links, resource, "bindingNames") // these include diverts and other nodes' queues
		if err == nil && len(bindings) == 0 {
			err = adapter.NoTopic(fmt.Errorf("%w: the multicast address %q has no subscription", ErrUnroutable, address))
		}
		return asTopic, err
	}
	queues, err := attribute[[]string](ctx, links, resource, "queueNames")
	for _, queue := range queues {
		if routing, err := attribute[string](ctx, links, "queue."+queue, "routingType"); err != nil || routing == "MULTICAST" {
			return asTopic, err
		}
	}
	return asQueue, err
}

// attribute returns the zero value for a resource that does not exist.
func attribute[T any](ctx context.Context, links *management, resource, name string) (T, error) {
	var result [1]T
	reply, err := links.call(ctx, map[string]any{"_AMQ_ResourceName": resource, "_AMQ_Attribute": name}, "[]")
	if err == nil && reply.ApplicationProperties["_AMQ_OperationSucceeded"] == true {
		err = json.Unmarshal([]byte(adapter.Text(reply.Value)), &result)
	}
	return result[0], err
}
