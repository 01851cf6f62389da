package cluster

import (
	"os"
	"os/exec"
	"runtime"
)

// openBrowser opens a page in a browser if this machine has a display. It ignores failures, because the address was
// printed.
func openBrowser(url string) {
	opener := "xdg-open"
	switch {
	case runtime.GOOS == "darwin":
		opener = "open"
	case runtime.GOOS == "windows":
		opener = "explorer"
	case os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "":
		return
	}
	browser := exec.Command(opener, url)
	ownGroup(browser) // Ctrl-C ends coordctl, not the browser
	if browser.Start() == nil {
		_ = browser.Process.Release() // nobody waits for it
	}
}
