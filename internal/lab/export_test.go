package lab

// Inside lists the processes of a folder.
var Inside = inside

// NeedPostgres ends the test as Need does if PostgreSQL cannot run.
var NeedPostgres = systemPostgres.bin

// Dir is the folder of a cluster.
func (c *PostgresCluster) Dir() string { return c.dir }
