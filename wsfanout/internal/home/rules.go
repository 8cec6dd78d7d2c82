package home

// A rule is a safeguard of the protocol. TestEveryRuleIsNeeded disables each in turn to prove that
// some test depends on it. Outside of tests, all rules are enabled.
type rule uint

const (
	ruleReplicateFirst  rule = iota // R14: commit only after the replica's acknowledgement
	ruleToken                       // R6: an epoch continues only with its token
	ruleFence                       // R13: a replica refuses records of other terms
	ruleNackStops                   // R9: a NACK ends the term
	ruleTokenLeaves                 // R3: the token leaves with the promise
	ruleOneStep                     // R16: choose the start and register in one step
	ruleWindowCopied                // R12, R13: publish IDs are part of the copy
	ruleConfirm                     // R16: confirm with the replica before reporting a gap
	ruleExactTerm                   // R16, R17: a response is for one term and request
	ruleEmptyPosition               // R16: an empty topic has a position too
	ruleEpochCompared               // R15: a position matches only with its epoch
	ruleSameTerm                    // R17: an edge ignores records of another term
	ruleNewerRequest                // R17: an older request never replaces a newer one
	ruleReturn                      // R8: report the ends of a copy before dropping it
	ruleOrphansKept                 // R6, R7: orphans are kept until a term is activated
	rulePairCheck                   // R5: verify that the adopted log is complete
	ruleClosure                     // R4: ask the members of the responders' views too
	ruleContact                     // R3: a process that sends leadership messages is a member
	ruleLeftCounts                  // R5: a replica that left gracefully counts
	ruleOffer                       // R1: offer the term to the first node
	ruleTimer                       // R1: check idle partitions periodically
	ruleReplicaGone                 // R1: propose again when the replica must change
	ruleLatePromise                 // R4: adopt the copy in a late promise
	ruleActivationCheck             // R1: a new leader that is not first offers its term
	rulePredecessor                 // R17: a record must follow the edge's position
	ruleGapRecord                   // R6: an unverified epoch begins with gap records
	ruleBackfill                    // R22: older records are fetched
	ruleHold                        // R22: a subscription waits for the backfill
	ruleSourceKept                  // R22: a copy is kept while a backfill needs it
	ruleWithhold                    // R17: unreachable and slow edges get no records
	ruleInOrder                     // R26: an origin's publishes are appended in order
	ruleDirectRepeated              // R30: a publish is repeated if the replica's PUBACK is overdue
	ruleAckedIsRead                 // R31: a response has the records that the replica acknowledged
	ruleUnsure                      // R31: a former leader reports its uncommitted ends
	ruleDescent                     // R31: those count only on a branch without their term
)

func (n *Node) enabled(r rule) bool { return n.disabledRules&(1<<r) == 0 }
