package machine

// Release names a kernel and an operating system. "" is unknown.
type Release struct {
	Kernel string `json:"kernel,omitempty"` // as uname -r prints it
	OS     string `json:"os,omitempty"`     // name and version

	Distribution string `json:"-"` // the ID of os-release(5); only of a running system
	Platform     string `json:"-"` // machines with the same one get the same packages; only of a running system
}
