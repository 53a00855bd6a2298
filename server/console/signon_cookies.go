package console

import (
	"crypto/subtle"
	"net/http"
	"time"
)

const stateCookie = "__Host-warifu-sign-on"

// stateCookies each tie one sign-on to the browser that started it, so that several tabs can sign on
// at once.
var stateCookies = []string{stateCookie, stateCookie + "-2", stateCookie + "-3"}

// freeCookie returns the name of a cookie without a sign-on, or else of the one with the oldest.
func (s sealer) freeCookie(r *http.Request, now time.Time) (name string) {
	var oldest time.Time
	for _, candidate := range stateCookies {
		state, err := s.openCookie(r, candidate, now)
		if err != nil {
			return candidate
		}
		if name == "" || state.Began.Before(oldest) {
			name, oldest = candidate, state.Began
		}
	}
	return name
}

// find returns the browser's sign-on that has the given OAuth state parameter, and its cookie's name.
func (s sealer) find(r *http.Request, parameter string, now time.Time) (name string, state signOnState, ok bool) {
	for _, name := range stateCookies {
		state, err := s.openCookie(r, name, now)
		if err == nil && subtle.ConstantTimeCompare([]byte(state.State), []byte(parameter)) == 1 {
			return name, state, true
		}
	}
	return "", state, false
}

func (s sealer) openCookie(r *http.Request, name string, now time.Time) (signOnState, error) {
	cookie, err := r.Cookie(name)
	if err != nil {
		return signOnState{}, errInvalidState
	}
	return s.open(cookie.Value, now)
}

// setStateCookie uses SameSite=Lax, so that the redirect from the provider includes the cookie.
func setStateCookie(w http.ResponseWriter, name, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{Name: name, Value: value, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: maxAge})
}
