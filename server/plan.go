package server

import (
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/plansvc"
)

// PlanError is the error of PlanWindow and PlanSize. Its Settings field lists
// the invalid settings, at least one.
type PlanError = plansvc.PlanError

// PlanSetting is the path of an invalid request field (Field) and how to
// correct it (Why).
type PlanSetting = plansvc.PlanSetting

// PlanWindow computes the response to a PlanWindow request without a server.
// Its error is a *PlanError.
func PlanWindow(m *warifuv1.PlanWindowRequest) (*warifuv1.PlanWindowResponse, error) {
	return plansvc.Window(m)
}

// PlanSize computes the response to a PlanSize request without a server. Its
// error is a *PlanError.
func PlanSize(m *warifuv1.PlanSizeRequest) (*warifuv1.PlanSizeResponse, error) {
	return plansvc.Size(m)
}
