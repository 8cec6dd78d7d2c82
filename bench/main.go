// Command bench measures nines beside its peers and its limits, in turn and in one run, so that the
// ratios depend less on the machine than the figures do.
//
//	go run . [-quick] [-only link,cluster,fanout,db,election,jobs,files,sqlstore,kv] [-groups user,room]
//	go run . -only calls [-rtt 7ms] [-small 300] [-large 3000000] [-few 3] [-many 700] [-calls files]
//	go run . -party ours [-nodes 3] [-loads paced,full] [-length 1s]
//
// It prints one JSON object for each row and then a table. "ours" is what a user of the package
// gets, "limit" a program without our packages that does the bare work, "peers" the alternatives at
// the settings that their documentation calls best. Figures are medians of five rounds; with -quick
// of three, and of one for slower peers. A group that fails is named at the end and costs the
// others nothing. The second form compares each call with its bare statements. The third
// measures one party of fanout once, for tuning; see README.md.
//
// It runs on Linux, in its own directory, and needs the go command, the servers of make
// test-engines and redis-server. It is a module of its own, so that nobody who uses nines downloads
// the peers.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// products are the rows by the name that -only takes. Beside an error they return the rows that
// they have.
var products = map[string]func(*bench) ([]row, error){"link": linkRows}

// groupsOf has the names that -groups takes, for the products that are measured in groups.
var groupsOf = map[string][]string{}

// bench is what a product's rows are measured with.
type bench struct {
	quick  bool
	group  string            // the one to measure, if the product has groups
	report func(rows ...row) // prints rows at once, which the product then does not return
	rounds int
	length time.Duration // of one measurement
	calls  callOptions
}

// row is one line of the result.
type row struct {
	Name  string             `json:"row"`
	Title string             `json:"title,omitempty"` // in the tables of callTables
	Unit  string             `json:"unit"`
	Ours  float64            `json:"ours"`
	Limit float64            `json:"limit,omitempty"`
	Peers map[string]float64 `json:"peers"`
	Ratio float64            `json:"ratio"` // ours to what the goal compares it with
	Goal  string             `json:"goal,omitempty"`
	Met   *bool              `json:"met,omitempty"` // nil: for information
}

// atLeast sets ratio and verdict of a row whose figure should be large.
func (r row) atLeast(part, of float64, what string) row {
	r.Ratio = r.Ours / of
	r.Goal = fmt.Sprintf("≥ %.3g × %s", part, what)
	met := r.Ratio >= part
	r.Met = &met
	return r
}

// atMost sets ratio and verdict of a row whose figure should be small.
func (r row) atMost(part, of float64, what string) row {
	r.Ratio = r.Ours / of
	r.Goal = fmt.Sprintf("≤ %.3g × %s", part, what)
	met := r.Ratio <= part
	r.Met = &met
	return r
}

// relativeTo sets the ratio of a row that has no goal.
func (r row) relativeTo(of float64) row {
	r.Ratio = r.Ours / of
	return r
}

// noAllocs sets the verdict of a row of allocations for each operation. They are counted over a
// whole process, so that what timers and batches allocate leaves a fraction.
func (r row) noAllocs() row {
	r.Goal, r.Met = "0 (< 0.1)", new(r.Ours < 0.1)
	return r
}

// also returns the row under a longer name, for a further goal.
func (r row) also(suffix string) row {
	r.Name += "." + suffix
	return r
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == childArg {
		os.Exit(runChild(os.Args[2:]))
	}
	quick := flag.Bool("quick", false, "shorter measurements, all rows in about an hour and a half")
	only := flag.String("only", "", "comma-separated products; empty is all")
	var groupHelp strings.Builder
	groupHelp.WriteString("comma-separated groups; empty is all")
	for _, name := range slices.Sorted(maps.Keys(groupsOf)) {
		groupHelp.WriteString("\nof " + name + ": " + strings.Join(groupsOf[name], ", "))
	}
	groups := flag.String("groups", "", groupHelp.String())
	party := flag.String("party", "", "measure only this party of fanout, once: "+strings.Join(tuneParties, ", "))
	nodes := flag.Int("nodes", 3, "with -party, the number of nodes")
	loads := flag.String("loads", "full", "with -party, comma-separated loads: "+strings.Join(slices.Sorted(maps.Keys(clusterLoads)), ", "))
	length := flag.Duration("length", time.Second, "with -party, the duration of each load")
	step := flag.Bool("step", false, "with -party, keep the processes and repeat the loads for each line of standard input")
	calls := defaultCallOptions
	flag.DurationVar(&calls.RoundTrip, "rtt", calls.RoundTrip, "the imitated round trip of calls, and of the group distant of jobs")
	flag.IntVar(&calls.Small, "small", calls.Small, "for calls, the bytes of a small input")
	flag.IntVar(&calls.Large, "large", calls.Large, "for calls, the bytes of a large file; a value, message or job has 1/200 of them")
	flag.IntVar(&calls.Few, "few", calls.Few, "for calls, the items of a small input")
	flag.IntVar(&calls.Many, "many", calls.Many, "for calls, the items of a large list; other calls take a tenth, and a backlog ten times as many")
	flag.StringVar(&calls.Match, "calls", "", "a regular expression that selects calls by name, such as files.move")
	flag.BoolVar(&calls.Trace, "trace", false, "for calls, print the statements of each median sample to standard error")
	flag.Parse()
	var err error
	if *party != "" {
		var steps *bufio.Scanner
		if *step {
			steps = bufio.NewScanner(os.Stdin)
		}
		err = tune(os.Stdout, steps, *party, *nodes, strings.Split(*loads, ","), *length)
	} else {
		err = run(*quick, *only, *groups, calls)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(quick bool, only, groups string, calls callOptions) error {
	if err := calls.check(); err != nil {
		return err
	}
	jobs, err := selectJobs(quick, only, groups)
	if err != nil {
		return err
	}
	limit := time.Hour
	if quick {
		limit = 10 * time.Minute
	}
	var all []row
	var errs []error
	out := json.NewEncoder(os.Stdout)
	out.SetEscapeHTML(false)
	for _, job := range jobs {
		job.Calls = calls
		name, began, before := strings.TrimSpace(job.Name+" "+job.Group), time.Now(), len(all)
		err := runProduct(job, limit, func(r row) {
			all = append(all, r)
			errs = append(errs, out.Encode(r))
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
		fmt.Fprintf(os.Stderr, "bench: %s: %d rows in %v\n", name, len(all)-before, time.Since(began).Round(time.Second))
	}
	fmt.Println()
	table(all)
	callTables(os.Stdout, all)
	return errors.Join(errs...)
}

// selectJobs returns a job for each selected group, and for each selected product that has none.
func selectJobs(quick bool, only, groups string) (jobs []productJob, _ error) {
	known := slices.Sorted(maps.Keys(products))
	names := known
	if only != "" {
		names = strings.Split(only, ",")
	}
	wanted := strings.FieldsFunc(groups, func(c rune) bool { return c == ',' })
	for _, name := range names {
		if products[name] == nil {
			return nil, fmt.Errorf("-only %q is unknown; use %s", name, strings.Join(known, ", "))
		}
		if groupsOf[name] == nil {
			jobs = append(jobs, productJob{Name: name, Quick: quick})
		}
		for _, group := range groupsOf[name] {
			if len(wanted) == 0 || slices.Contains(wanted, group) {
				jobs = append(jobs, productJob{Name: name, Quick: quick, Group: group})
			}
		}
	}
	for _, group := range wanted {
		if !slices.ContainsFunc(jobs, func(job productJob) bool { return job.Group == group }) {
			return nil, fmt.Errorf("-groups %q is unknown for these products; -help lists the groups", group)
		}
	}
	return jobs, nil
}

type productJob struct {
	Name  string
	Quick bool
	Group string
	Calls callOptions
}

// productResult is one of the responses to a productJob. The last has Done.
type productResult struct {
	Rows []row
	Done bool
	Err  string
}

// runProduct measures in a process of its own: neither its panics nor its heap and servers reach
// the next group. It calls report with each row as that finishes, and ends the process after limit.
func runProduct(job productJob, limit time.Duration, report func(row)) error {
	c, err := start("product", job)
	if err != nil {
		return err
	}
	defer c.end()
	deadline := time.Now().Add(limit)
	for {
		c.timeout = time.Until(deadline)
		var result productResult
		err := c.receive(&result)
		for _, r := range result.Rows {
			report(r)
		}
		switch {
		case err != nil && time.Now().After(deadline):
			return fmt.Errorf("it has not finished within %v; run it on an idle machine", limit)
		case result.Err != "":
			return errors.New(result.Err)
		case err != nil || result.Done:
			return err
		}
	}
}

func init() {
	addRole("product", func(job productJob, emit func(any)) error {
		b := &bench{quick: job.Quick, group: job.Group, rounds: 5, length: 3 * time.Second, calls: job.Calls}
		b.report = func(rows ...row) { emit(productResult{Rows: rows}) }
		if b.quick {
			b.rounds, b.length = 3, 750*time.Millisecond
		}
		rows, err := b.measureProduct(products[job.Name])
		r := productResult{Rows: rows, Done: true}
		if err != nil {
			r.Err = err.Error()
		}
		emit(r)
		return nil
	})
}

func (b *bench) measureProduct(product func(*bench) ([]row, error)) (rows []row, err error) {
	defer recoverLab(&err)
	return product(b)
}

func table(rows []row) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "row\tunit\tours\tlimit\tratio\tgoal\tmet\tpeers")
	for _, r := range rows {
		var peers []string
		for _, name := range slices.Sorted(maps.Keys(r.Peers)) {
			peers = append(peers, name+" "+figure(r.Peers[name]))
		}
		met := "-"
		if r.Met != nil {
			met = map[bool]string{true: "yes", false: "NO"}[*r.Met]
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%.2f\t%s\t%s\t%s\n",
			r.Name, r.Unit, figure(r.Ours), figure(r.Limit), r.Ratio, r.Goal, met, strings.Join(peers, ", "))
	}
}

func figure(f float64) string {
	if f >= 1000 {
		return fmt.Sprintf("%.0f", f)
	}
	return fmt.Sprintf("%.4g", f)
}

func median(xs []float64) float64 {
	if len(xs) == 0 {
		return 0
	}
	xs = slices.Sorted(slices.Values(xs))
	if n := len(xs); n%2 == 0 {
		return (xs[n/2-1] + xs[n/2]) / 2
	}
	return xs[len(xs)/2]
}
