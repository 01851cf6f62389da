package slots

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// This file turns the keys of the store into a [Snapshot]. A value that cannot be read does not fail the read. It goes into
// Snapshot.Damaged, and [Snapshot.Stops] says whether that blocks grants.

// add decodes the keys in some answers of the store into s, and returns s. prefix is the prefix of all keys.
func (s *Snapshot) add(prefix string, answers ...*pb.RangeResponse) *Snapshot {
	for _, answer := range answers {
		for _, kv := range answer.Kvs {
			if damage := s.addValue(strings.TrimPrefix(string(kv.Key), prefix), kv); damage != nil {
				s.Damaged = append(s.Damaged, damage)
			}
		}
	}

	// Sort the holders by id, because CoreOS's clients search them by bisection. The store returns them in the order of their
	// escaped keys, which can differ.
	for _, g := range s.Groups {
		slices.SortFunc(g.Holders, func(a, b Record) int { return cmp.Compare(a.ID, b.ID) })
		slices.SortStableFunc(g.Queue, CompareInQueue)
		s.applyClaims(g)
	}
	return s
}

// These are the parts of the key space that a snapshot can have, as key prefixes; the package comment shows their layout. addValue
// takes the first one that matches, so a part that lies within another must come before it.
var (
	partsOfTerms = []string{ignoreMissing, rolloutsOnly, missingPolicies, schedules, termsOfCluster, termsOfGroups}
	allParts     = slices.Concat(partsOfTerms, []string{holders, queues, agents, histories, entries, missingMarks})
)

// addValue adds one key. path is its name without the prefix.
func (s *Snapshot) addValue(path string, kv *mvccpb.KeyValue) *DamagedError {
	if strings.HasPrefix(path, memberClaims) {
		return s.addClaim(path, kv)
	}

	// Find the part and the group.
	part := allParts[slices.IndexFunc(allParts, func(part string) bool { return strings.HasPrefix(path, part) })]
	rest, isTerms := path[len(part):], slices.Contains(partsOfTerms, part)
	escaped, _, _ := strings.Cut(rest, "/")
	group, err := url.QueryUnescape(escaped)
	switch {
	case err != nil:
		return damaged(kv, err)
	case part == termsOfCluster:
		group = ""
	case group == "" && isTerms: // the name "" stands for the cluster, whose terms machines must not be able to write
		return damaged(kv, errors.New("the key names no group"))
	}

	// s.modified becomes the index of the v2 semaphore. Events of the history are read only to raise it.
	switch part {
	case termsOfCluster, termsOfGroups:
		s.modified = max(s.modified, kv.ModRevision)
		if strings.HasSuffix(path, "/policy") {
			err = decodePolicy(kv, &s.terms(group).Policy, group != "")
		} else {
			err = decodeJSON(kv, &s.terms(group).Standing)
		}
	case missingPolicies, rolloutsOnly:
		err = decodePolicy(kv, &s.terms(group).Policy, true)
	case ignoreMissing: // only its existence counts
		s.terms(group).Policy.IgnoreMissing = true
	case schedules:
		s.terms(group).Schedule = Schedule{}
		err = decodeStrictly(kv, &s.terms(group).Schedule)
	case histories:
		s.modified = max(s.modified, kv.ModRevision)
	case holders:
		err = s.group(group).addHolder(kv)
	case queues:
		err = s.group(group).addQueued(kv)
	case agents:
		err = s.group(group).addStatus(group, kv)
	case entries:
		err = s.group(group).addEntry(rest, kv)
	case missingMarks:
		err = s.group(group).addMark(rest, kv)
	}

	damage, _ := errors.AsType[*DamagedError](err)
	if damage != nil {
		damage.Group, damage.terms = group, isTerms
	}
	return damage
}

// addHolder adds a slot. A stand-in is kept apart from the holders, so that its restart does not count twice.
func (g *GroupView) addHolder(kv *mvccpb.KeyValue) error {
	switch r, err := decodeRecord(kv, holderGroupAt); {
	case err != nil:
		return err
	case r.StandsFor != "":
		g.standIns = append(g.standIns, r)
	default:
		g.Holders = append(g.Holders, r.Record)
	}
	return nil
}

func (g *GroupView) addQueued(kv *mvccpb.KeyValue) error {
	r, err := decodeRecord(kv, queuedGroupAt)
	if err == nil {
		r.Position = kv.CreateRevision
		g.Queue = append(g.Queue, r.Request)
	}
	return err
}

func (g *GroupView) addStatus(group string, kv *mvccpb.KeyValue) error {
	s, err := DecodeStatus(kv)
	if err == nil {
		s.Group = group
		g.Agents = append(g.Agents, s)
	}
	return err
}

// addEntry adds a machine of the list. If the value is damaged but the key names a machine, it adds that machine and also returns
// the error. decodeListed sets modified only if the key is valid.
func (g *GroupView) addEntry(path string, kv *mvccpb.KeyValue) error {
	var m Machine
	err := decodeListed(kv, path, &m, &m)
	if m.modified != 0 {
		g.Machines = append(g.Machines, m)
	}
	return err
}

// addMark adds the monitor's mark that a machine is missing. It treats damage as addEntry does.
func (g *GroupView) addMark(path string, kv *mvccpb.KeyValue) error {
	var mark missingMark
	err := decodeListed(kv, path, &mark, &mark.Machine)
	if mark.modified != 0 {
		g.marks[path] = mark
	}
	return err
}
