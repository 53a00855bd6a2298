package storage

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
)

// ConsumerIndex finds the consumers that have records, whether or not they have a declared policy.
type ConsumerIndex interface {
	// Consumers returns names in byte order. Its cost grows with the number of
	// consumers, and not with the number of records.
	Consumers(ctx context.Context, q ConsumerQuery) ([]string, error)
}

// ConsumerQuery selects one page of a tenant's consumers.
type ConsumerQuery struct {
	Tenant claim.TenantID
	From   string // the smallest name to return; "" starts at the first
	Limit  int    // 1 to ListLimitMax
}

// Check validates the query.
func (q *ConsumerQuery) Check() error {
	if q.Limit < 1 || q.Limit > ListLimitMax {
		return fmt.Errorf("list consumers: limit %d must be between 1 and %d", q.Limit, ListLimitMax)
	}
	return nil
}
