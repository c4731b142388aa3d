package mimei

import (
	"os"
	"time"
)

// Rights are bits, in four octets: of everyone (the lowest), of the owner, of
// members that have MemberDefault, and of sessions of the same application.
const (
	RightList    = 0x01 // see that it is there, and what it is
	RightWrite   = 0x02
	RightRead    = 0x04
	RightVersion = 0x20 // back up, restore, release, delete versions, references
	RightAdmin   = 0x40 // change rights, delete
	// MemberDefault gives a member what the third octet says.
	MemberDefault = 0x80
	// DefaultRight lets everyone read and the members write.
	DefaultRight = 0x07276705
)

// Types of media for MMCreate.
const (
	File       = 1
	Database   = 2
	FileSystem = 3 // or File with the extension "mmtree"
)

// LoginReply is a session and its user.
type LoginReply struct {
	Sid string `json:"sid"`
	Uid string `json:"uid"`
}

// SessionInfo is what SessionInfo tells.
type SessionInfo struct {
	Sid     string    `json:"sid"`
	Uid     string    `json:"uid"`
	Name    string    `json:"name"`
	Guest   bool      `json:"guest"`
	App     string    `json:"app"`
	Handles int       `json:"handles"`
	Expires time.Time `json:"expires"`
}

// MMInfo is what a medium is made of.
type MMInfo struct {
	Author   string    `json:"author"`
	AppType  string    `json:"appType"`
	Ext      string    `json:"ext"`
	Mark     string    `json:"mark"`
	DataType string    `json:"dataType"`
	Create   time.Time `json:"create"`
}

// MiMeiInfo is what GetVar "mminfo" tells.
type MiMeiInfo struct {
	MMInfo
	Mid     string `json:"mid"`
	Right   uint64 `json:"right"`
	Last    string `json:"last"`
	Release string `json:"release"`
	Size    int64  `json:"size"`
}

// VersionInfo is what GetVar "mmversions" tells of each version, oldest first.
type VersionInfo struct {
	Ver     string    `json:"ver"`
	Time    time.Time `json:"time"`
	Memo    string    `json:"memo"`
	Size    int64     `json:"size"`   // bytes that it shows
	Unique  int64     `json:"unique"` // bytes that go with it
	ID      string    `json:"id"`     // the same in all clusters that have it
	RefID   string    `json:"refid"`  // digest of its references
	Release bool      `json:"release"`
	Last    bool      `json:"last"`
}

// ScorePair is a member of a sorted set.
type ScorePair struct {
	Score  int64  `json:"score"`
	Member string `json:"member"`
}

// FVPair is a field of a hash.
type FVPair struct {
	Field string `json:"field"`
	Value any    `json:"value"`
}

// FileInfo describes a file. It is an os.FileInfo.
type FileInfo struct {
	FName    string      `json:"fName"`
	FSize    int64       `json:"fSize"`
	FModTime time.Time   `json:"fModTime"`
	FIsDir   bool        `json:"fIsDir"`
	FMode    os.FileMode `json:"fMode"`
	FID      string      `json:"fID"` // macid of what never changes
}

var _ os.FileInfo = (*FileInfo)(nil)

// Name implements os.FileInfo.
func (f *FileInfo) Name() string { return f.FName }

// Size implements os.FileInfo.
func (f *FileInfo) Size() int64 { return f.FSize }

// Mode implements os.FileInfo.
func (f *FileInfo) Mode() os.FileMode { return f.FMode }

// ModTime implements os.FileInfo.
func (f *FileInfo) ModTime() time.Time { return f.FModTime }

// IsDir implements os.FileInfo.
func (f *FileInfo) IsDir() bool { return f.FIsDir }

// Sys implements os.FileInfo.
func (f *FileInfo) Sys() any { return nil }

// FindResult is how far FSFind got.
type FindResult struct {
	FSID     string `json:"fsid"`     // the file system reached
	FullName string `json:"fullName"` // the path there
	Left     string `json:"left"`     // what of the path is not there; "" if it was found
}

// Change is a key or file that differs between two versions.
type Change struct {
	Type string `json:"type"`
	Name string `json:"name"`
	Old  bool   `json:"old"` // it is there in the first version
	New  bool   `json:"new"` // and in the second
}

// Provider is a server that has a version of a medium.
type Provider struct {
	Address string `json:"address"`
	Mid     string `json:"mid"`
	Ver     string `json:"ver"`
}

// Popped is an element that Blpop has taken, and the list that it was in.
type Popped struct {
	Key   string `json:"key"`
	Value any    `json:"value"`
}

// DBStat tells how many keys a database has of each type, and its last change.
type DBStat struct {
	Strings int64  `json:"strings"`
	Lists   int64  `json:"lists"`
	Hashes  int64  `json:"hashes"`
	Sets    int64  `json:"sets"`
	ZSets   int64  `json:"zsets"`
	Seq     uint64 `json:"seq"`
}

// Imported is a version that MMImport has taken in.
type Imported struct {
	Mid string `json:"mid"`
	Ver string `json:"ver"`
}

// Totals tells what is in a directory and below it.
type Totals struct {
	Size  int64 `json:"size"`  // bytes in files
	Bytes int64 `json:"bytes"` // that they take
	Files int64 `json:"files"`
	Dirs  int64 `json:"dirs"`
}
