package console

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// topicRanking begins the names of the lists that are ordered by load instead of by key.
const topicRanking = "topics by "

const (
	maxRanked     = 500    // topics in a ranking
	maxCandidates = 10_000 // topics whose figures are read from all nodes
)

// rankTopics returns a page of the busiest topics. It takes the busiest of each node as candidates,
// and then reads their figures from all nodes. The figures are therefore exact, but a topic that is
// among the busiest of no node is left out. The position in the ranking serves as the cursor.
func rankTopics(read func(listQuery) map[string]nodeResult[nodePage], q listQuery) (mergedPage, error) {
	from, err := strconv.Atoi(cmp.Or(string(q.After), "0"))
	if err != nil || from < 0 || from >= maxRanked {
		return mergedPage{}, fmt.Errorf("the position %.40q is not from this list: start at its first page", q.After)
	}
	to := min(from+q.Limit, maxRanked)

	q.After = nil
	q.Limit = maxRanked + 1
	results := read(q)
	rows, page := collectRows(results)

	// If a node has sent only its busiest topics, its share of the other nodes' candidates is
	// missing. A second round reads the candidates by name.
	for _, result := range results {
		if result.Value != nil && result.Value.More && len(results) > 1 {
			q.Names = ranked(rows, q.List)
			q.Names = q.Names[:min(len(q.Names), maxCandidates)]
			q.Limit = maxCandidates
			rows, page = collectRows(read(q))
			break
		}
	}

	names := ranked(rows, q.List)
	for _, name := range names[min(from, len(names)):min(to, len(names))] {
		page.Rows = append(page.Rows, rows[name])
	}
	if to < min(len(names), maxRanked) {
		page.Next = base64.RawURLEncoding.EncodeToString([]byte(strconv.Itoa(to)))
	}
	return page, nil
}

// ranked returns the topics' names, busiest first. Subscribers add up, whereas every node receives
// the same messages.
func ranked(rows map[string]mergedRow, list string) []string {
	type load struct{ Subscribers, Rate float64 }
	loads := map[string]load{}
	for name, row := range rows {
		for _, value := range row {
			var l load
			_ = json.Unmarshal(value, &l) // a malformed row ranks last
			if list != topicRanking+"rate" {
				l.Rate = 0
			}
			loads[name] = load{loads[name].Subscribers + l.Subscribers, max(loads[name].Rate, l.Rate)}
		}
	}

	return slices.SortedFunc(maps.Keys(loads), func(a, b string) int {
		x, y := loads[a], loads[b]
		return cmp.Or(cmp.Compare(y.Rate, x.Rate), cmp.Compare(y.Subscribers, x.Subscribers), strings.Compare(a, b))
	})
}
