package browser

import (
	"flag"
	"os"

	"github.com/chromedp/chromedp"

	"github.com/coordd/coordd/e2e/testenv"
)

var screenshot = flag.String("screenshot", "", "let TestOverview write docs/images/console.png, or TestConsole docs/images/rollout.png, to this file")

// saveForManual saves what a wide screen shows, if -screenshot asks for that.
func (p *page) saveForManual() {
	p.Helper()
	if *screenshot == "" {
		return
	}
	p.look(lightView)
	p.await(`(document.querySelector("#notice").replaceChildren(), true)`) // a notice with warnings would stay
	p.do(chromedp.EmulateViewport(lightView.width, eval[int64](p, `document.documentElement.scrollHeight`)))
	picture, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
	testenv.Must(p, err)
	testenv.Must(p, os.WriteFile(*screenshot, picture, 0o644))
}
