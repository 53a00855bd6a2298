package storecopy

import (
	"reflect"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/transfer"
)

func summaryOf(b *transfer.Batch) (s Summary) {
	s.add(b)
	return s
}

// eachLeaf changes every field below v in turn, and calls changed after each.
func eachLeaf(v reflect.Value, path string, changed func(path string)) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			eachLeaf(v.Field(i), path+"."+v.Type().Field(i).Name, changed)
		}
		return
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		changed(path)
		eachLeaf(v.Elem(), path, changed)
		return
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		changed(path)
		fallthrough
	case v.Kind() == reflect.Array:
		eachLeaf(v.Index(v.Len()-1), path, changed)
		return
	case v.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(int64(time.Microsecond))
	case v.CanFloat():
		v.SetFloat(1)
	case v.CanUint():
		v.SetUint(1)
	default:
		v.SetString("x")
	}
	changed(path)
}

// A copy is verified by comparing the summaries of both stores. Cursor and Fraction are only the
// position in the source, and no store has GraceUntil, so the checksum leaves them out.
func TestChecksumCoversEveryField(t *testing.T) {
	t.Parallel()
	var b transfer.Batch
	last := summaryOf(&b).Checksum
	eachLeaf(reflect.ValueOf(&b).Elem(), "Batch", func(path string) {
		sum := summaryOf(&b).Checksum
		if sum == last && path != "Batch.Cursor" && path != "Batch.Fraction" && path != "Batch.Records.GraceUntil" {
			t.Errorf("the checksum ignores %s", path)
		}
		last = sum
	})
}

func TestSummaryIgnoresOrderAndNanoseconds(t *testing.T) {
	t.Parallel()
	a, b := claim.Record{Fence: 1}, claim.Record{Fence: 2}
	x, y := registry.Note{Name: "x"}, registry.Note{Name: "y"}
	want := summaryOf(&transfer.Batch{Records: []claim.Record{a, b}, Notes: []registry.Note{x, y}})
	a.Policy.Window++ // one nanosecond, which a database drops
	if got := summaryOf(&transfer.Batch{Records: []claim.Record{b, a}, Notes: []registry.Note{y, x}}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
