// Package joblist pages through the registry's job rows.
package joblist

import (
	"context"
	"errors"
	"slices"

	"github.com/warifu/warifu/storage/registry"
)

// ofKindPagesMax limits the pages that OfKind reads.
const ofKindPagesMax = 1000

// ErrTooMany means that rows remained after the last permitted page.
var ErrTooMany = errors.New("too many jobs to scan")

// Reader returns one page of jobs, like registry.Registry.Jobs.
type Reader func(context.Context, registry.JobQuery) (registry.JobPage, error)

// Pages visits up to pagesMax pages of the query's result, newest first. It sets the query's limit
// and cursor.
func Pages(ctx context.Context, read Reader, q registry.JobQuery, pagesMax int, visit func(*registry.JobPage)) error {
	q.Limit, q.Cursor = registry.PageMax, nil
	for range pagesMax {
		page, err := read(ctx, q)
		if err != nil {
			return err
		}
		visit(&page)
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil
		}
	}
	return ErrTooMany
}

// OfKind returns the jobs of a kind in these states, newest first. If there are too many to scan,
// it returns those that it has read, so that a runner can still work off the backlog.
func OfKind(ctx context.Context, read Reader, scope registry.Scope, kind string, states ...registry.JobState) ([]registry.Job, error) {
	var jobs []registry.Job
	err := Pages(ctx, read, registry.JobQuery{Scope: scope, States: states}, ofKindPagesMax, func(page *registry.JobPage) {
		jobs = append(jobs, slices.DeleteFunc(page.Jobs, func(j registry.Job) bool { return j.Kind != kind })...)
	})
	if err != nil && !errors.Is(err, ErrTooMany) {
		return nil, err
	}
	return jobs, nil
}
