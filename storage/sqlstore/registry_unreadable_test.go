package sqlstore_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// The shared suite corrupts stored JSON documents, as a manual edit of the database could, and checks
// how the registry reports them. This test supplies the SQL that overwrites a row or an audit entry.
func TestRegistryPassesTheCorruptDocumentSuite(t *testing.T) {
	t.Parallel()
	storagetest.RunRegistryUnreadable(t, func(t storagetest.T, clock *storagetest.Clock) storagetest.Scribbler {
		url := cleanSchema(t)
		s := openStore(t, url, clock, 0, nil)
		overwrite := func(t storagetest.T, sql string, args ...any) {
			t.Helper()
			conn, err := pgx.Connect(t.Context(), url)
			if err != nil {
				t.Fatalf("connect: %v", err)
			}
			tag, err := conn.Exec(t.Context(), sql, args...)
			if err != nil || tag.RowsAffected() != 1 {
				t.Fatalf("overwrite = %v, %v; want one row changed", tag, err)
			}
			if err := conn.Close(t.Context()); err != nil {
				t.Fatalf("close: %v", err)
			}
		}
		return storagetest.Scribbler{
			RegistryHandle: storagetest.RegistryHandle{Registry: s.Registry(), Reopen: func(t storagetest.T) registry.Registry {
				if err := s.Close(); err != nil {
					t.Fatalf("close: %v", err)
				}
				s = openStore(t, url, clock, 0, nil)
				return s.Registry()
			}},
			Row: func(t storagetest.T, ref registry.Ref, doc string) {
				t.Helper()
				overwrite(t, "UPDATE registry_rows SET doc = $3::BYTEA WHERE kind = $1 AND name = $2", int16(ref.Kind), ref.Name, []byte(doc))
			},
			Audit: func(t storagetest.T, e registry.AuditEntry, doc string) {
				t.Helper()
				overwrite(t, "UPDATE registry_audit SET doc = $3::BYTEA WHERE change_id = $1 AND n = $2", [16]byte(e.Change), int16(e.N), []byte(doc))
			},
		}
	})
}
