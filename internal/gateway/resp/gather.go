package resp

// Commands that gather their result before they answer count its bytes, so that a short request
// cannot take any amount of memory.

const (
	// elementBytes is what an element of a result takes beside its text.
	elementBytes = 32
	// scanPageBytes ends a page of SCAN and its kin, whatever COUNT says.
	scanPageBytes = 16 << 20

	msgResultTooLarge = "ERR the result exceeds proto-max-bulk-len by more than 256 MB; ask for it in parts"
)

// allowance is how many more bytes a result may take.
type allowance int

// resultAllowance is the size at which a reply would end its connection.
func (c *conn) resultAllowance() allowance {
	if c.maxReply > 0 {
		return allowance(c.maxReply)
	}
	return allowance(outClose + c.parser.limit.bulk)
}

// take counts an element, and reports whether it fits.
func (a *allowance) take(element []byte) bool {
	*a -= allowance(len(element) + elementBytes)
	return !a.exceeded()
}

func (a allowance) exceeded() bool { return a < 0 }
