package controller

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// retired notes the servers that have no role left, and could still act as members of the cluster.
func (h *judge) retired() {
	for _, subject := range slices.Sorted(maps.Keys(h.st.Certificates)) {
		c := h.st.Certificates[subject]
		if !c.Valid() || !h.st.Retired(c) {
			continue
		}
		name := h.st.ServerName(c.Server)
		fix := fmt.Sprintf(`if it is permanently gone: "atoll certificate revoke %s"`, name)
		if h.st.RolesOf(c.Server).Running {
			fix = fmt.Sprintf(`stop it, and its certificate is revoked; to keep it as a gateway: "atoll host undrain %s"`, c.Host)
		}
		h.add(note, "server-retired", fix, "server %s has no nodes left, and its certificate is valid until %s", name, c.Expires.UTC().Format(time.DateOnly)).Object = c.Server
	}
}
