package store

// Each part has the statements of one duty, and runs them on the pool or transaction of its Store.
type (
	Schema       struct{ *Store } // inspects the server
	Inserts      struct{ *Store } // writes new jobs and enforces their unique keys
	Promotions   struct{ *Store } // finds waiting work and makes due jobs ready
	Claims       struct{ *Store } // takes ready jobs within their rate and cluster limits
	Tenants      struct{ *Store } // finds the tenants with ready jobs and stores their rates
	Attempts     struct{ *Store } // writes checkpoints, progress and results
	Nodes        struct{ *Store } // stores heartbeats and rescues the jobs of dead nodes
	Queues       struct{ *Store } // stores the rules of queues
	Schedules    struct{ *Store } // stores schedules and inserts their slots
	Batches      struct{ *Store } // tracks the members of batches
	Dependencies struct{ *Store } // links jobs to those that they wait for
	Keys         struct{ *Store } // admits jobs under their order keys and limit keys
	Events       struct{ *Store } // passes on changes to waiting jobs and the failure hook
	Sweeps       struct{ *Store } // repairs the waiting jobs that no event has released
	Reports      struct{ *Store } // lists and counts jobs
	Control      struct{ *Store } // cancels, retries and deletes jobs
)

func (s *Store) Schema() Schema             { return Schema{s} }
func (s *Store) Inserts() Inserts           { return Inserts{s} }
func (s *Store) Promotions() Promotions     { return Promotions{s} }
func (s *Store) Claims() Claims             { return Claims{s} }
func (s *Store) Tenants() Tenants           { return Tenants{s} }
func (s *Store) Attempts() Attempts         { return Attempts{s} }
func (s *Store) Nodes() Nodes               { return Nodes{s} }
func (s *Store) Queues() Queues             { return Queues{s} }
func (s *Store) Schedules() Schedules       { return Schedules{s} }
func (s *Store) Batches() Batches           { return Batches{s} }
func (s *Store) Dependencies() Dependencies { return Dependencies{s} }
func (s *Store) Keys() Keys                 { return Keys{s} }
func (s *Store) Events() Events             { return Events{s} }
func (s *Store) Sweeps() Sweeps             { return Sweeps{s} }
func (s *Store) Reports() Reports           { return Reports{s} }
func (s *Store) Control() Control           { return Control{s} }
