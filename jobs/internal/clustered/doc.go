// Package clustered tests jobs with a real cluster and election. Beside package jobs, these tests
// would add the cluster's modules to the go.sum of users who import only jobs.
package clustered
