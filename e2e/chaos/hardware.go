package chaos

import (
	"cmp"
	"fmt"
	"os"
	"strconv"

	"github.com/atollstore/atoll/e2e/rig"
)

// addHardware gives the server the link of CHAOS_MBITS and the disk of CHAOS_MODEL.
// By default, the link has no limit and the disk is a tmpfs.
func (s *Server) addHardware() error {
	mbits, err := strconv.ParseUint(cmp.Or(os.Getenv("CHAOS_MBITS"), "0"), 10, 20)
	if err != nil {
		return fmt.Errorf("CHAOS_MBITS: %w", err)
	}
	if mbits > 0 {
		if err := s.Shape(int(mbits)); err != nil {
			return err
		}
	}
	switch name := os.Getenv("CHAOS_MODEL"); {
	case name == "ssd":
		_, err = rig.NewDisk(s.Disk, rig.SSD(), diskBytes)
	case name == "hdd":
		_, err = rig.NewDisk(s.Disk, rig.HardDisk(), diskBytes)
	case name != "":
		err = fmt.Errorf("CHAOS_MODEL is %q: want ssd or hdd", name)
	case !s.World.OnDisk:
		err = mountDisk(s.Disk)
	}
	return err
}
