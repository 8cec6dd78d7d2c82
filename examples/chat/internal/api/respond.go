package api

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
)

// Reply responds with v as JSON.
func Reply(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client is gone
}

// Fail responds with an error message for the user.
func Fail(w http.ResponseWriter, code int, message string) {
	Reply(w, code, map[string]string{"message": message})
}

// retryLater responds with status 503, which asks the client to repeat the request.
func retryLater(w http.ResponseWriter, message string) {
	w.Header().Set("Retry-After", "1")
	Fail(w, http.StatusServiceUnavailable, message)
}

// Broken logs an internal error, usually a database failover, and asks the client to retry.
func (s *API) Broken(w http.ResponseWriter, r *http.Request, err error) {
	if r.Context().Err() == nil {
		s.Log.Warn("request failed", "method", r.Method, "path", r.URL.Path, "error", err)
	}
	retryLater(w, "that did not work just now: try again")
}

// readJSON decodes a JSON body, or responds with an error.
func readJSON(w http.ResponseWriter, r *http.Request, v any) bool {
	if kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";"); kind != "application/json" {
		Fail(w, http.StatusUnsupportedMediaType, "send application/json")
		return false
	}

	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(v)
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		Fail(w, http.StatusRequestEntityTooLarge, "the request is larger than 64 KiB")
	case err != nil:
		Fail(w, http.StatusBadRequest, "the request is not the JSON that is expected")
	}
	return err == nil
}
