package main

import (
	"fmt"
	"net/http"
	"sync"
)

// The places at which a worker can be killed.
const (
	duringReservation = "during the reservation"
	betweenSteps      = "between two steps"
	beforeCharge      = "while its charge was lost"
	duringCharge      = "while its charge went through"
	duringMail        = "during the mail"
)

var stallPoints = []string{duringReservation, betweenSteps, beforeCharge, duringCharge, duringMail}

// provider mocks a warehouse, a payment provider and a mail service. The payment provider ignores idempotency
// keys, so a repeated request charges again. The other two honour them.
type provider struct {
	mu             sync.Mutex
	effects        map[string]map[string]int // by kind and order
	keys           map[string]bool
	found, missing int // lookups
}

// handler serves one worker. stall may keep a request from ever getting its response.
func (p *provider) handler(stall func(r *http.Request, point string) bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /charges/{order}", p.search)
	mux.HandleFunc("GET /prices/{order}", func(w http.ResponseWriter, r *http.Request) {
		stall(r, betweenSteps)
		_, _ = fmt.Fprint(w, "1250")
	})
	for kind, point := range map[string]string{"reservations": duringReservation, "charges": duringCharge, "mails": duringMail} {
		mux.HandleFunc("POST /"+kind+"/{order}", func(w http.ResponseWriter, r *http.Request) {
			if kind == "charges" && stall(r, beforeCharge) {
				return
			}
			p.apply(kind, r)
			stall(r, point)
			_, _ = fmt.Fprint(w, "done")
		})
	}
	return mux
}

func (p *provider) apply(kind string, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if key := r.Header.Get("Idempotency-Key"); kind == "charges" || !p.keys[key] {
		p.keys[key] = true
		p.effects[kind][r.PathValue("order")]++
	}
}

func (p *provider) search(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.effects["charges"][r.PathValue("order")] == 0 {
		p.missing++
		return
	}
	p.found++
	_, _ = fmt.Fprint(w, "done")
}
