package main

import (
	"cmp"

	"github.com/coordd/coordd/proto/coordv1"
)

// warnOfDisks names the members and observers that are short of disk space. The view may be nil.
func (r request) warnOfDisks(view *coordv1.ObserveMembersResponse) {
	for _, m := range view.GetMembers() {
		r.warnOfDisk(cmp.Or(m.GetName(), hexID(m.GetId())), m.GetState().GetDisk())
	}
	for _, o := range view.GetObservers() {
		r.warnOfDisk(cmp.Or(o.GetName(), hexID(o.GetId())), o.GetDisk())
	}
}

func (r request) warnOfDisk(machine string, disk *coordv1.DiskState) {
	if disk.GetNoRoomForSnapshot() {
		r.notef("Warning: %s cannot catch up, because its disk has no room for a snapshot: %s of %s are free. Enlarge the volume; "+
			"its log names other ways.", machine, humanBytes(disk.GetFreeBytes()), humanBytes(disk.GetTotalBytes()))
		return
	}
	state := "nearly full"
	if disk.GetFull() {
		state = "full"
	} else if !disk.GetLow() {
		return
	}
	r.notef("Warning: the disk of %s is %s: %s of %s are free. Enlarge the volume, or delete files of other programs from it. "+
		"If the cluster refuses new data, run `coordctl alarm list`.", machine, state, humanBytes(disk.GetFreeBytes()), humanBytes(disk.GetTotalBytes()))
}
