package peer

import (
	"testing"

	"github.com/coordd/coordd/proto/coordv1"
)

func TestObserverIsListedWhileItsStreamLasts(t *testing.T) {
	var observers Observers
	known := []*coordv1.Observer{{Id: 1}}
	first, endFirst := observers.add(1)
	second, endSecond := observers.add(1)
	second.Store(&known)
	if endFirst(); len(observers.List()) != 1 {
		t.Error("the end of an older stream removes the observer")
	}
	endSecond()
	first.Store(&known)
	second.Store(&known)
	if all := observers.List(); len(all) > 0 {
		t.Errorf("a report after the end of its stream lists %v", all)
	}
}
