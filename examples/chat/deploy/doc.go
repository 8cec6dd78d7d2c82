// Package deploy holds the files that run chat on more than one machine, and the tests that run
// them: nginx and haproxy with the real programs in front of three real servers that are killed,
// frozen and cut off.
//
//	nginx.conf, haproxy.cfg     proxies
//	Caddyfile                   a proxy with TLS
//	chat@.service               systemd
//	limits.conf, sysctl.conf    what a server with many sockets needs of the system
//	Dockerfile, compose.yaml    three servers on one machine (the tests start, probe and stop a server as the file says; not yet with an engine)
//	kubernetes.yaml             likewise; an API server admits it at the restricted level, but no pod has been run
//	backup.sh, restore.sh       database, files and configuration; GUIDE.md has them before each change
//	prometheus.yaml, alerts.yaml, grafana.json
//	                            figures: a real Prometheus scrapes real servers in the tests, and every panel and alert finds what it looks for
package deploy
