package journal

import (
	"encoding/json"

	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

const trialFile = "trial" // in the state directory: a daemons.List

// SetTrialDaemons saves all daemons of an update that is over. Unlike [Journal.Daemons], this list keeps those that have passed.
func (j *Journal) SetTrialDaemons(list daemons.List) {
	text, _ := json.Marshal(list) // strings can always be encoded
	j.Warn("cannot save the list of services", j.StateDir.Write(trialFile, string(text)+"\n"))
}

// TrialDaemons returns what SetTrialDaemons has saved.
func (j *Journal) TrialDaemons() (list daemons.List) {
	_, err := j.StateDir.ReadJSON(trialFile, &list)
	j.Warn("cannot read the list of services", err)
	return list
}
