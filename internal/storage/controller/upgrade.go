package controller

// upgrade notes servers that support a higher format level than the cluster has.
func (h *judge) upgrade() {
	switch u := h.st.Upgrade(); {
	case u.Due():
		h.add(note, "finalize-due", `"atoll cluster finalize" turns on the new release's features and ends the way back`,
			"all servers are upgraded; the cluster stays at format level %d, so you can still go back", u.From)
	case len(u.Older) > 0:
		h.add(note, "upgrade-unfinished", u.Advice(), "the cluster stays at format level %d, because not all servers support level %d", u.From, u.To)
	}
}
