package kubernetes

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// dnsStaleness is how long the stand-in for cluster DNS serves old records, as CoreDNS's cache does.
const dnsStaleness = 10 * time.Second

// serveDNS answers for Services and for the pods of headless ones, until the test ends.
func (c cluster) serveDNS() {
	conn, err := net.ListenPacket("udp", nodeAddress+":53")
	c.check(err)
	var wg sync.WaitGroup
	c.Cleanup(func() {
		conn.Close()
		wg.Wait()
	})
	wg.Go(func() {
		var records map[string]netip.Addr
		var loaded time.Time
		for buf := make([]byte, 4096); ; {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buf[:n]) != nil || len(m.Questions) != 1 {
				continue
			}
			if time.Since(loaded) > dnsStaleness {
				if fresh, err := loadRecords(); err == nil {
					records, loaded = fresh, time.Now()
				}
			}
			q := m.Questions[0]
			m.Response, m.Authoritative, m.Additionals = true, true, nil
			if addr, ok := records[strings.TrimSuffix(q.Name.String(), "."+namespace+".svc.cluster.local.")]; !ok {
				m.RCode = dnsmessage.RCodeNameError
			} else if q.Type == dnsmessage.TypeA {
				m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: addr.As4()}}}
			}
			if reply, err := m.Pack(); err == nil {
				_, _ = conn.WriteTo(reply, from)
			}
		}
	})
}

func loadRecords() (map[string]netip.Addr, error) {
	var services, slices struct {
		Items []struct {
			Metadata  metadata
			Spec      struct{ ClusterIP string }
			Endpoints []struct {
				Addresses  []netip.Addr
				Hostname   string
				Conditions struct{ Ready bool }
			}
		}
	}
	if err := get("/api/v1/namespaces/"+namespace+"/services", &services); err != nil {
		return nil, err
	}
	if err := get("/apis/discovery.k8s.io/v1/namespaces/"+namespace+"/endpointslices", &slices); err != nil {
		return nil, err
	}
	records := map[string]netip.Addr{}
	for _, s := range services.Items {
		if addr, err := netip.ParseAddr(s.Spec.ClusterIP); err == nil {
			records[s.Metadata.Name] = addr
		}
	}
	for _, s := range slices.Items {
		for _, e := range s.Endpoints {
			if e.Hostname != "" && e.Conditions.Ready {
				records[e.Hostname+"."+s.Metadata.Labels["kubernetes.io/service-name"]] = e.Addresses[0]
			}
		}
	}
	return records, nil
}
