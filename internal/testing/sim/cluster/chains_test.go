package cluster

import "time"

// breakChains cuts or resets the links between hosts one after another, too briefly for probes to notice. So it strikes
// each hop of the batches that pass from replica to replica.
func breakChains(m *machine, length time.Duration) {
	w := m.w
	for end := time.Now().Add(length); time.Now().Before(end); {
		from, to := pick(w, w.machines...), pick(w, w.machines...)
		heal := w.cut(from, to)
		time.Sleep(w.between(200*time.Millisecond, 2*time.Second))
		if from != to && w.oneIn(3) {
			w.net.Reset(from.name, to.name)
		}
		heal()
	}
}
