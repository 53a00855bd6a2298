package server

import (
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/plansvc"
)

// PlanError is the error that PlanWindow and PlanSize return for an invalid request. Its Settings
// field lists one or more invalid request fields.
type PlanError = plansvc.PlanError

// PlanWindow calculates a redelivery window from a broker's settings, like the RPC of that name but
// without a server. Its error is a *PlanError.
func PlanWindow(m *warifuv1.PlanWindowRequest) (*warifuv1.PlanWindowResponse, error) {
	return plansvc.Window(m)
}

// PlanSize estimates the storage that a workload needs, like the RPC of that name but without a
// server. Its error is a *PlanError.
func PlanSize(m *warifuv1.PlanSizeRequest) (*warifuv1.PlanSizeResponse, error) {
	return plansvc.Size(m)
}
