package deploy_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return string(text)
}

// container is what a file says of the process of one server.
type container struct {
	env   map[string]string
	live  string // port and path
	ready string
}

// run does on a host of its own what an engine would do: start, probe, an operator's command,
// SIGTERM. Only database and folder are others.
func (c container) run(t *testing.T) {
	f := &fleet{Fabric: lab.NewFabric(t, addrs...), t: t, dir: t.TempDir()}
	f.http = f.client()
	require.NotEmpty(t, c.env["NINES_SERVICESETTINGS_TRUSTEDPROXIES"], "all visitors would share one address")
	for name, here := range map[string]string{
		"NINES_SQLSETTINGS_DRIVERNAME": "sqlite", "NINES_SQLSETTINGS_DATASOURCE": "file:" + filepath.Join(f.dir, "chat.db"), "NINES_FILESETTINGS_DIRECTORY": f.dir,
	} {
		require.Contains(t, c.env, name)
		c.env[name] = here
	}
	server := f.Command(0, chat, "serve")
	for name, value := range c.env {
		server.Env = append(server.Env, name+"="+value)
	}
	server.Stderr = t.Output()
	require.NoError(t, server.Start())
	var failure error
	ended := make(chan struct{})
	go func() { failure = server.Wait(); close(ended) }()
	defer func() { _ = server.Process.Kill(); <-ended }()
	probe := func(where string) int {
		select {
		case <-ended:
			t.Fatalf("the server has ended: %v", failure)
		default:
		}
		code, _ := f.get("http://" + addrs[0] + ":" + where)
		return code
	}
	require.True(t, timing.Poll(timing.Timeout, func() bool { return probe(c.ready) == http.StatusOK }), "never ready")

	require.Contains(t, read(t, "Dockerfile"), `ENTRYPOINT ["/chat"]`)
	drain := f.Command(0, chat, "drain")
	drain.Env = server.Env
	out, err := drain.CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(out), "no other node is in service")
	require.Equal(t, http.StatusOK, probe(c.ready))
	require.Equal(t, http.StatusOK, probe(c.live))
	require.NoError(t, server.Process.Signal(syscall.SIGTERM))
	<-ended
	require.NoError(t, failure)
}

func keygen(string) string { return cluster.FormatKey(cluster.NewKey()) }

func TestCompose(t *testing.T) {
	t.Parallel()
	var file struct {
		Services map[string]struct {
			Build       struct{ Context, Dockerfile string }
			Environment map[string]string
			Command     any
			Networks    map[string]map[string]string
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(os.Expand(read(t, "compose.yaml"), keygen)), &file))
	node := file.Services["node1"]
	require.FileExists(t, filepath.Join(node.Build.Context, node.Build.Dockerfile))

	proxy := fmt.Sprint(file.Services["proxy"].Command)
	edit := regexp.MustCompile(`s/([\d.]+)/([\d.]+)/`).FindStringSubmatch(proxy)
	require.NotNil(t, edit)
	for i, server := range regexp.MustCompile(`server ([\d.]+):8065`).FindAllStringSubmatch(read(t, "nginx.conf"), -1) {
		name := fmt.Sprint("node", i+1)
		require.Equal(t, strings.Replace(server[1], edit[1], edit[2], 1), file.Services[name].Networks["default"]["ipv4_address"],
			"nginx must find %s after it is recreated", name)
	}
	require.Contains(t, proxy, "allow "+node.Environment["NINES_SERVICESETTINGS_TRUSTEDPROXIES"], "the console is for the engine's networks")

	container{env: node.Environment, live: "8065/livez", ready: "8065/api/v4/system/ping"}.run(t)
}

// pod is the template of a StatefulSet.
type pod struct {
	Spec struct {
		Containers []struct {
			Ports []struct {
				Name string
				Port string `yaml:"containerPort"`
			}
			Env []struct {
				Name, Value string
				From        map[string]map[string]string `yaml:"valueFrom"`
			}
			Live  httpProbe `yaml:"livenessProbe"`
			Ready httpProbe `yaml:"readinessProbe"`
		}
	}
}

type httpProbe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

func TestKubernetes(t *testing.T) {
	t.Parallel()
	text := read(t, "kubernetes.yaml")
	pods := map[string]pod{}
	for objects := yaml.NewDecoder(strings.NewReader(text)); ; {
		var object struct {
			Kind string
			Spec struct{ Template pod }
		}
		err := objects.Decode(&object)
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		pods[object.Kind] = object.Spec.Template
	}
	require.Len(t, pods["StatefulSet"].Spec.Containers, 1)
	spec := pods["StatefulSet"].Spec.Containers[0]

	env, ports := map[string]string{}, map[string]string{}
	for _, secret := range regexp.MustCompile(`--from-literal=(\w+)=`).FindAllStringSubmatch(text, -1) {
		env[secret[1]] = keygen(secret[1])
	}
	fields := map[string]string{"metadata.name": "chat-0", "status.podIP": addrs[0]}
	fields["metadata.labels['topology.kubernetes.io/zone']"] = "zone-a"
	for _, e := range spec.Env {
		env[e.Name] = cmp.Or(e.Value, fields[e.From["fieldRef"]["fieldPath"]])
		require.NotEmpty(t, env[e.Name], e.Name)
	}
	for _, p := range spec.Ports {
		ports[p.Name] = p.Port
	}
	where := func(p httpProbe) string { return ports[p.Get.Port] + p.Get.Path }
	container{env: env, live: where(spec.Live), ready: where(spec.Ready)}.run(t)
}
