package s3

const (
	headerEncryption = "X-Amz-Server-Side-Encryption"
	// encryptionAES is the only kind of encryption that a request can ask for. It leaves the keys to the server.
	encryptionAES = "AES256"
)

// confirmEncryption says of an encrypted bucket's objects that they are so, and refuses an upload that asks for it elsewhere.
func (q *request) confirmEncryption() error {
	switch {
	case q.bucket.Encrypted && q.op.scope == objectScope:
		q.w.Header().Set(headerEncryption, encryptionAES)
	case !q.bucket.Encrypted && q.header.Get(headerEncryption) != "":
		return invalidRequest(`The bucket is not encrypted. An administrator can give the cluster a key and run "atoll encryption encrypt %s". `+
			"Or send no header x-amz-server-side-encryption.", q.bucket.Name)
	}
	return nil
}
