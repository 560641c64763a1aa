package main

// internal/test/interop/browser tests the page.

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestAReplyThatEndsQuietlyWithItsContextIsAnError(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	quiet := Model(func(_ context.Context, _ string, w io.Writer) error {
		stop()
		_, err := io.WriteString(w, "half")
		return err
	})
	_, err := quiet.ask(ctx, &rebase.Job{ID: 1}, answerStep, "why?")
	require.ErrorIs(t, err, context.Canceled)
}

func TestTheSiteServesOnlyChatsAndOnlyItsOwnPage(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	other, chat := harness.Itoa(r.Enqueue("other", nil)), "/chats/2"
	request := func(method, url, body, from string) int {
		req := httptest.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header.Set("Sec-Fetch-Site", from)
		reply := httptest.NewRecorder()
		newSite(r.Q).ServeHTTP(reply, req)
		return reply.Code
	}
	const home, own = "http://127.0.0.1", "same-origin"
	require.Equal(t, http.StatusSeeOther, request("POST", home+"/chats", "question=why", own))
	require.Equal(t, http.StatusBadRequest, request("POST", home+"/chats", "question=%00", own))
	for _, id := range []string{other, "99", "x"} {
		require.Equal(t, http.StatusNotFound, request("GET", home+"/chats/"+id+"/events", "", own))
		require.Equal(t, http.StatusNotFound, request("POST", home+"/chats/"+id+"/stop", "", own))
	}
	require.Equal(t, http.StatusForbidden, request("POST", home+chat+"/stop", "", "cross-site"))
	require.Equal(t, http.StatusNotFound, request("POST", "http://other.example"+chat+"/stop", "", own))
	require.Zero(t, r.Count(`status = 'cancelled'`))
	require.Equal(t, http.StatusOK, request("POST", home+chat+"/stop", "", own))
	require.Equal(t, 1, r.Count(`status = 'cancelled' and task = 'chat'`))
}

func TestTheStreamOpensBeforeItsJobStartsAndEndsWithACancellation(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	job, err := Chat.Enqueue(t.Context(), r.Q, "why?", nil)
	require.NoError(t, err)
	server := httptest.NewServer(newSite(r.Q))
	defer server.Close()
	client := server.Client()
	client.Timeout = time.Minute

	reply, err := client.Get(server.URL + "/chats/" + harness.Itoa(job.ID) + "/events")
	require.NoError(t, err)
	defer reply.Body.Close()
	require.NoError(t, r.Q.Cancel(t.Context(), job.ID, ""))
	events, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	require.Contains(t, string(events), "event: end\n"+`data: {"Status":"cancelled"`)
}
