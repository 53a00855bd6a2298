package sqlstore_test

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

const (
	matrixNotes = "notes/"
	matrixNote  = "notes/work"
)

func readNotes(ctx context.Context, r registry.Registry) ([]registry.Note, error) {
	n, err := r.Notes(ctx, matrixNotes)
	return n.Notes, err
}

func putNoteStep(doc string) registryStep {
	return func(ctx context.Context, r registry.Registry, _ *storagetest.Clock) error {
		return r.PutNote(ctx, matrixNote, []byte(doc), time.Minute)
	}
}

func dropNoteStep(ctx context.Context, r registry.Registry, _ *storagetest.Clock) error {
	return r.DropNote(ctx, matrixNote)
}

func putNote(ctx context.Context, r registry.Registry, _ registryState) (any, error) {
	return nil, r.PutNote(ctx, matrixNote, []byte("here"), time.Minute)
}

func renewNote(ctx context.Context, r registry.Registry, _ registryState) (any, error) {
	n, live, err := r.RenewNote(ctx, matrixNote, time.Minute)
	return []any{n, live}, err
}

func swapNote(ctx context.Context, r registry.Registry, _ registryState) (any, error) {
	return r.SwapNote(ctx, matrixNote, []byte("there"), []byte("here"), time.Minute)
}

func dropNote(ctx context.Context, r registry.Registry, _ registryState) (any, error) {
	return nil, r.DropNote(ctx, matrixNote)
}

// registryNoteOperations maps each note statement to the calls that the fault matrix runs for it.
// A note is a registry value with a time to live, here one minute.
func registryNoteOperations() map[string][]registryOperation {
	noteExists := registrySteps(populateRegistry, putNoteStep("there"), clockStep(time.Second))
	putting := []registryOperation{
		{prepare: populateRegistry, call: putNote, beforeLateDelivery: clockStep(time.Second)},
		{variant: "expired", prepare: registrySteps(noteExists, clockStep(2*time.Minute)), call: putNote},
		{variant: "dropped", lateDeliveryOnly: true, prepare: populateRegistry, call: putNote, beforeLateDelivery: dropNoteStep},
	}
	return map[string][]registryOperation{
		"registry_note_put": putting, "registry_notes_sweep": putting,
		"registry_note_renew": {
			{prepare: noteExists, call: renewNote, beforeLateDelivery: dropNoteStep},
			{variant: "expired", prepare: registrySteps(noteExists, clockStep(2*time.Minute)), call: renewNote, beforeLateDelivery: putNoteStep("anew")},
		},
		"registry_note_swap": {
			{prepare: noteExists, call: swapNote, beforeLateDelivery: dropNoteStep},
			{variant: "expired", prepare: registrySteps(noteExists, clockStep(2*time.Minute)), call: swapNote, beforeLateDelivery: putNoteStep("anew")},
			{variant: "changed", prepare: registrySteps(noteExists, putNoteStep("anew")), call: swapNote},
		},
		"registry_note_drop": {{prepare: noteExists, call: dropNote}},
	}
}
