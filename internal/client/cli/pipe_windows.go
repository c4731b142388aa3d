package cli

// Read implements io.Reader. Windows cannot poll a file, so a read that waits goes on until
// its writer ends or a second Ctrl-C ends the process.
func (p pipe) Read(b []byte) (int, error) {
	if err := p.ctx.Err(); err != nil {
		return 0, err
	}
	return p.f.Read(b)
}
