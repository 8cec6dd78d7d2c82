package console_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/jobs"
)

type jobList struct {
	Jobs []struct {
		ID                 int64
		State, Args, Error string
	}
	Next int64
}

func (a app) list(t *testing.T, query string) (list jobList) {
	code, body := get(t, a.page.URL+"/ha/joblist.json?"+query)
	require.Equal(t, http.StatusOK, code, body)
	require.NoError(t, json.Unmarshal([]byte(body), &list))
	return list
}

// search follows next to the end, and returns the IDs and the number of requests.
func (a app) search(t *testing.T, query string) (ids []int64, requests int) {
	for before := ""; ; {
		page := a.list(t, query+before)
		for _, j := range page.Jobs {
			ids = append(ids, j.ID)
		}
		if requests++; page.Next == 0 {
			return ids, requests
		}
		before = fmt.Sprint("&before=", page.Next)
	}
}

// hold enqueues n jobs in a queue that no node serves, so that they stay pending.
func (a app) hold(t *testing.T, queue string, n int) {
	var args []jobs.Args
	for i := range n {
		args = append(args, email{To: fmt.Sprintf("user%d@example.com", i)})
	}
	must(a.work.EnqueueMany(t.Context(), args, &jobs.EnqueueOptions{Queue: queue}))
}

// failJob runs a job that fails with the given error, and returns its ID.
func (a app) failJob(t *testing.T, args email) int64 {
	id := must(a.work.Enqueue(t.Context(), args, &jobs.EnqueueOptions{MaxAttempts: 1}))
	timing.Eventually(t, func() bool {
		return !must(a.work.Get(t.Context(), id)).Finished.IsZero()
	})
	return id
}

func TestBrowsingJobs(t *testing.T) {
	t.Parallel()
	a := newSite(t).start(t, "a", "")
	a.hold(t, "first", 100)
	a.hold(t, "second", 3)
	failed := a.failJob(t, email{To: "é@example.com", Subject: "no login with " + canary, Password: "hunter2"})
	change := func(body, want string) {
		t.Helper()
		code, result := postTo(t, a.page, "jobchange", body)
		require.Equal(t, http.StatusOK, code, string(result))
		require.JSONEq(t, want, string(result))
	}

	t.Run("pages", func(t *testing.T) {
		first := a.list(t, "queue=first")
		require.Len(t, first.Jobs, 50)
		second := a.list(t, fmt.Sprint("queue=first&before=", first.Next))
		require.Len(t, second.Jobs, 50)
		require.Equal(t, first.Jobs[49].ID-1, second.Jobs[0].ID)
		require.Zero(t, second.Next, "a full last page has no next one")
		require.Len(t, a.list(t, "state=pending&state=failed&kind=email&limit=200").Jobs, 104)
		require.Empty(t, a.list(t, "kind=%27+OR+1%3D1--").Jobs)
	})

	t.Run("details without secrets", func(t *testing.T) {
		for _, route := range []string{"joblist.json?state=failed", fmt.Sprint("job.json?id=", failed)} {
			_, body := get(t, a.page.URL+"/ha/"+route)
			require.Contains(t, body, "é@example.com")
			require.Contains(t, body, `"error": "no login with (secret)"`)
			require.NotContains(t, body, canary)
			require.NotContains(t, body, "hunter2")
			require.Equal(t, strings.HasPrefix(route, "job.json"), strings.Contains(body, `"errors"`))
		}
	})

	t.Run("long arguments", func(t *testing.T) {
		for size, want := range map[int]string{1000: "ééé…", 50_000: " bytes)"} {
			to := strings.Repeat("é", size)
			id := must(a.work.Enqueue(t.Context(), email{To: to}, &jobs.EnqueueOptions{Queue: "long"}))
			require.True(t, strings.HasSuffix(a.list(t, fmt.Sprint("id=", id)).Jobs[0].Args, want))
			_, body := get(t, fmt.Sprint(a.page.URL, "/ha/job.json?id=", id))
			require.Contains(t, body, to)
		}
	})

	t.Run("bad requests change nothing", func(t *testing.T) {
		for _, route := range []string{
			"joblist.json?state=broken", "joblist.json?limit=201", "joblist.json?limit=0", "joblist.json?before=x",
			"joblist.json?before=-1", "joblist.json?id=99999999999999999999", "joblist.json?kind=%00",
			"joblist.json?queue=%ff", "job.json",
		} {
			code, _ := get(t, a.page.URL+"/ha/"+route)
			require.Equal(t, http.StatusBadRequest, code, route)
		}
		for id, want := range map[string]string{"9223372036854775808": "too large", "-9223372036854775809": "positive"} {
			_, text := get(t, a.page.URL+"/ha/joblist.json?id="+id)
			require.Contains(t, text, want)
		}
		code, _ := get(t, a.page.URL+"/ha/job.json?id=9223372036854775807")
		require.Equal(t, http.StatusNotFound, code)
		code, _ = get(t, a.page.URL+"/ha/job.json?id=999999")
		require.Equal(t, http.StatusNotFound, code)
		for _, body := range []string{
			`{"verb":"cancel"}`, `{"verb":"cancel","before":999}`, `{"verb":"erase","states":["pending"]}`,
			`{"verb":"cancel","states":["pending"],"qeueu":"second"}`, `{"verb":"cancel","states":["all"]}`,
		} {
			code, _ := postTo(t, a.page, "jobchange", body)
			require.Equal(t, http.StatusBadRequest, code, body)
		}
		change(`{"verb":"cancel","ids":[],"states":["pending"]}`, `{"changed":0}`)
		require.Empty(t, a.list(t, "state=cancelled").Jobs)
	})

	t.Run("bulk changes", func(t *testing.T) {
		newest := a.list(t, "queue=second").Jobs[0].ID
		change(fmt.Sprintf(`{"verb":"cancel","states":["pending"],"queue":"second","before":%d}`, newest), `{"changed":2}`)
		change(fmt.Sprintf(`{"verb":"retry","ids":[%d]}`, newest-1), `{"changed":1}`)
		cancelled := a.list(t, "state=cancelled").Jobs
		require.Len(t, cancelled, 1)
		require.Equal(t, newest-2, cancelled[0].ID)
	})
}

func TestJobRoutesNeedARunner(t *testing.T) {
	h := handler(t, console.Config{Logger: quiet})
	require.Equal(t, http.StatusNotFound, send(h, "GET", "joblist.json", "").Code)
	require.Equal(t, http.StatusNotFound, send(h, "POST", "jobchange", `{"verb":"retry","ids":[1]}`).Code)
}

func TestJobSearchReadsBoundedWindows(t *testing.T) {
	console.SearchInSteps(t, 10)
	a := newSite(t).start(t, "a", "")
	for _, n := range []int{1, 9, 10, 11, 25} {
		a.hold(t, "wanted", n)
		a.hold(t, "other", n)
		a.hold(t, "pruned", 100)
	}
	must(a.work.DeleteMany(t.Context(), jobs.Filter{Queue: "pruned"}))
	var want []int64
	for info, err := range a.work.List(t.Context(), jobs.Filter{Queue: "wanted"}) {
		require.NoError(t, err)
		want = append(want, info.ID)
	}
	require.Len(t, want, 56)
	for _, limit := range []int{1, 9, 10, 11, 200} {
		ids, _ := a.search(t, fmt.Sprint("queue=wanted&limit=", limit))
		require.Equal(t, want, ids, limit)
	}
	ids, requests := a.search(t, "state=failed")
	require.Empty(t, ids)
	require.Equal(t, 1+2+2+3+5, requests, "one for each window that has jobs")
}
