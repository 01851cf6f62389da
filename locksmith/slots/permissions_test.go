package slots

import (
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestKeyOfNoGroupCannotResumeTheCluster(t *testing.T) {
	s := newSnapshot(1)
	s.Standing.Pause = &Pause{}
	if damage := s.addValue(termsOfGroups+"/standing", &mvccpb.KeyValue{Value: []byte(`{"pause":null}`)}); damage == nil || s.Standing.Pause == nil {
		t.Errorf("damage %v, pause %v; want both", damage, s.Standing.Pause)
	}
}
