package payload_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/payload"
)

func TestTheTextOfAPanicBeginsWithTheApplicationsLine(t *testing.T) {
	t.Parallel()
	call := func(function, file string) string { return function + "({0x1, 0x2?})\n\t" + file + " +0x1d\n" }
	panics := call("panic", "runtime/panic.go:783")
	recovery := "goroutine 7 [running]:\n" + call("runtime/debug.Stack", "runtime/debug/stack.go:26") + panics +
		call("github.com/rebasejobs/rebase/otel.(*Telemetry).Middleware.func1.1", "/rebase/otel/process.go:35") + panics
	long := "example.com/" + strings.Repeat("department/", 50)
	for _, library := range []string{"/go/pkg/mod/x.org/orm@v1.2.3", "x.org/orm@v1.2.3", "/src/vendor/x.org/orm"} {
		for _, dir := range []string{long, "/src/" + long, "C:/My Code (new)/"} {
			stack := recovery + strings.Repeat(call("x.org/orm.Find[...]", library+"/find.go:9"), 50) + "...12 frames elided...\n" +
				call(long+"mail.(*Mailer).Send", dir+"mail/send.go:41") + call("main.handle", dir+"main.go:7")
			text := payload.PanicReport("boom", stack)
			want := "panic: boom\nat mail/send.go:41 in mail.(*Mailer).Send\n\nx.org/orm.Find[...]\n\t" + library + "/find.go:9\n"
			require.Equal(t, want, text[:len(want)])
			require.Contains(t, text, "frames elided")
		}
	}
}

func TestAStackInAnUnknownFormIsKept(t *testing.T) {
	t.Parallel()
	for _, stack := range []string{"", "panic(", "f(1)\n\t\n"} {
		require.Equal(t, "panic: boom\n"+stack, payload.PanicReport("boom", stack))
	}
}
