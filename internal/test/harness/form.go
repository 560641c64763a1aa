package harness

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"
)

// Press returns the request of a form of the dashboard. Unless the values have the field "shown", the form is that of a
// page that has just been opened.
func Press(ctx context.Context, address string, values url.Values) *http.Request {
	form := url.Values{"shown": {time.Now().UTC().Format(time.RFC3339Nano)}}
	maps.Copy(form, values)
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return r
}
