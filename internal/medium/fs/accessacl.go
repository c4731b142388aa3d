package fs

// AccessACL returns an inode's permission bits and its access ACL, or nil, as they were at one moment.
func (c *Client) AccessACL(ino uint64) (mode uint32, value []byte, _ error) {
	in, err := c.f.enterInode(ino)
	if err != nil {
		return 0, nil, err
	}
	defer c.f.exitInode(in)
	p, err := c.f.permissionsOf(in)
	return p.mode, p.acl, err
}
