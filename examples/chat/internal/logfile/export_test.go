package logfile

// OpenWriter is like Open, but writes to the given writer.
var OpenWriter = open
