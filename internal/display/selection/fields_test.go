package selection

import (
	"net/url"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestEachConditionOfAFilterIsAField(t *testing.T) {
	t.Parallel()
	names := []string{"Unfinished", "Limit", "Newest", "Cursor"} // they search no data of a job
	for _, c := range Fields {
		names = append(names, c.Name)
	}
	var want []string
	for field := range reflect.TypeFor[rebase.Filter]().Fields() {
		want = append(want, field.Name)
	}
	require.ElementsMatch(t, want, names)
}

func TestNoSearchFindsATextThatRedactHasRemoved(t *testing.T) {
	t.Parallel()
	whole := &rebase.Job{Lane: "a=b", Sequence: "a=b", LastError: "a=b", Payload: []byte(`"a=b"`), Meta: map[string]string{"a": "b"}}
	for param, key := range map[string]string{"lane": "", "sequence": "", "error": "", "payload": "", "meta": "", "key": "a=b", "event": "t:a=b"} {
		f, err := (&Reader{Operator: "ann"}).Filter(url.Values{param: {"a=b"}})
		require.NoError(t, err)
		whole.IdempotencyKey = key
		list := conditionsOf(&f.Filter)
		require.True(t, list.match(whole, &f.Filter), param)
		require.False(t, list.match(new(rebase.Job), &f.Filter), param)
		require.True(t, list.mayBeHidden(), param)
	}
}

func TestAFieldWithoutARuleForRedactFindsNoJob(t *testing.T) {
	t.Parallel()
	forgotten := conditions{{Name: "Lane"}}
	require.True(t, forgotten.mayBeHidden())
	require.False(t, forgotten.match(&rebase.Job{Lane: "a"}, &rebase.Filter{Lane: "a"}))
}

func TestAnEmptyListOfIDsDoesNotSelectEveryJob(t *testing.T) {
	t.Parallel()
	_, err := new(Reader).Filter(url.Values{"id": {""}})
	require.ErrorContains(t, err, "want the number of a job")
}
