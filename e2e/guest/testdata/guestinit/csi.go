package main

import (
	"net"
	"os/exec"
	"strings"
)

// csi runs /bin/kubelet, a program of its own so that other guests boot without gRPC. The server's
// loopback addresses lead to it here too.
func (g *guest) csi() error {
	for _, server := range []string{g.args["api"], g.args["server"]} {
		l, err := net.Listen("tcp", strings.Replace(server, "10.0.2.2", "127.0.0.1", 1))
		if err != nil {
			return err
		}
		go forward(l, server)
	}
	cmd := exec.Command("/bin/kubelet", strings.Replace(g.args["api"], "10.0.2.2", "http://127.0.0.1", 1))
	cmd.Stdout, cmd.Stderr = g.report, g.report
	return cmd.Run()
}
