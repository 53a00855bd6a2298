package storagetest

import (
	"reflect"
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// SameRecord lists the fields by hand. The test changes each field in turn by reflection, so it fails
// if a new field is not compared.
func TestSameRecordComparesEveryField(t *testing.T) {
	t.Parallel()
	record := func() claim.Record {
		return claim.Record{
			Digests: request("a", 1).Digests, Completion: result("a"), History: []byte{1}, Progress: []byte{1},
			Steps: []byte{1}, StepResults: []byte{1},
		}
	}
	changed := record()
	var visit func(path string, v reflect.Value)
	visit = func(path string, v reflect.Value) {
		before := reflect.ValueOf(v.Interface())
		defer v.Set(before)
		switch kind := v.Kind(); {
		case kind == reflect.Struct:
			for i := range v.NumField() {
				visit(path+"."+v.Type().Field(i).Name, v.Field(i))
			}
			return
		case kind == reflect.Pointer:
			visit(path, v.Elem())
			v.SetZero()
		case kind == reflect.Slice || kind == reflect.Array:
			visit(path+"[0]", v.Index(0))
			return
		case kind == reflect.String:
			v.SetString(v.String() + "x")
		case kind == reflect.Bool:
			v.SetBool(!v.Bool())
		case v.CanInt():
			v.SetInt(v.Int() + 1)
		default:
			v.SetUint(v.Uint() + 1)
		}
		if SameRecord(record(), changed) {
			t.Errorf("a change of %s is not noticed", path)
		}
	}
	visit("Record", reflect.ValueOf(&changed).Elem())
	if !SameRecord(record(), changed) {
		t.Error("equal records differ")
	}
}
