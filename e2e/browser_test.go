package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// These are the widths of a desktop's window and of a phone, in CSS pixels.
const (
	desktopWidth = 1280
	phoneWidth   = 390
)

// browser uses the console of one server as a person does. Its methods wait until what they need
// is on the screen, and end the test if it does not come.
type browser struct {
	t     *testing.T
	s     *server
	tools *devtools

	mu            sync.Mutex
	origins       []string // origins lists the servers that the browser has visited.
	faults        []string // faults holds script errors, requests to other sites, and refusals.
	allowRefusals bool
}

func newBrowser(t *testing.T, s *server) *browser {
	t.Helper()
	driver, err := os.ReadFile("testdata/driver.js")
	if err != nil {
		t.Fatal(err)
	}
	b := &browser{t: t}
	b.tools = startChromium(t, b.watch)
	for _, domain := range []string{"Page", "Runtime", "Log", "Network"} {
		b.send(domain+".enable", nil, nil)
	}
	b.send("Page.addScriptToEvaluateOnNewDocument", params{"source": string(driver)}, nil)
	b.send("Emulation.setFocusEmulationEnabled", params{"enabled": true}, nil)
	b.resize(desktopWidth)
	b.visit(s)
	return b
}

// visit loads the console of a server.
func (b *browser) visit(s *server) {
	b.t.Helper()
	b.s = s
	b.mu.Lock()
	b.origins = append(b.origins, b.origin()+"/")
	b.mu.Unlock()
	b.load("")
}

func (b *browser) origin() string { return "http://" + b.s.api() }

// load loads the console again, as when the user follows a link from elsewhere.
func (b *browser) load(address string) {
	b.t.Helper()
	var current string
	b.eval(`globalThis.outdated = true; location.origin`, &current)
	if current == b.origin() { // A navigation would only change the fragment.
		b.eval(fmt.Sprintf(`history.pushState(null, '', %s)`, js("/"+address)), nil)
		b.send("Page.reload", nil, nil)
	} else {
		b.send("Page.navigate", params{"url": b.origin() + "/" + address}, nil)
	}
	b.until(`!globalThis.outdated`)
	b.step("loaded", nil)
}

// watch notes the events that fail a test.
func (b *browser) watch(method string, raw json.RawMessage) {
	var event struct {
		Type     string
		Entry    struct{ Source, Level string }
		Request  struct{ URL string }
		Response struct {
			URL    string
			Status int
		}
	}
	_ = json.Unmarshal(raw, &event) // Other events have other types under these names.
	b.mu.Lock()
	defer b.mu.Unlock()
	switch method {
	case "Runtime.exceptionThrown":
		b.faults = append(b.faults, "script error: "+string(raw))
	case "Runtime.consoleAPICalled":
		b.faults = append(b.faults, "a script logged: "+string(raw))
	case "Log.entryAdded": // An example is a violation of the content security policy.
		if event.Entry.Level == "error" && event.Entry.Source != "network" {
			b.faults = append(b.faults, "the browser logged: "+string(raw))
		}
	case "Network.requestWillBeSent":
		url := strings.TrimPrefix(event.Request.URL, "blob:")
		if !slices.ContainsFunc(append([]string{"data:", "about:"}, b.origins...), func(own string) bool { return strings.HasPrefix(url, own) }) {
			b.faults = append(b.faults, "request to elsewhere: "+url)
		}
	case "Network.responseReceived":
		r := event.Response
		refused := r.Status == http.StatusForbidden && !b.allowRefusals
		if refused || r.Status == http.StatusNotFound && strings.Contains(r.URL, "/web/") {
			b.faults = append(b.faults, fmt.Sprintf("status %d for %s", r.Status, r.URL))
		}
	}
}

// takeFaults returns and forgets what watch has noted.
func (b *browser) takeFaults() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	faults := b.faults
	b.faults = nil
	return faults
}

// expectRefusals says whether the server may answer 403. Otherwise that fails the test, because the
// console must offer only what the user may do.
func (b *browser) expectRefusals(expect bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.allowRefusals = expect
}

// run runs a subtest, which begins logged in as root in a wide window.
func (b *browser) run(name string, test func(*browser)) { b.runAs("root", name, test) }

// runAs is like run, but logs in as root or as plainUser.
func (b *browser) runAs(user, name string, test func(*browser)) {
	outer, s := b.t, b.s
	defer func() { b.t, b.s, s.t = outer, s, outer }()
	outer.Run(name, func(t *testing.T) {
		b.t, s.t = t, t
		defer func() {
			for _, fault := range b.takeFaults() {
				t.Error(fault)
			}
		}()
		b.expectRefusals(false)
		b.resize(desktopWidth)
		var origin string
		if b.eval("location.origin", &origin); origin != b.origin() {
			b.load("")
		}
		if user == "root" {
			b.logInAsRoot()
		} else if b.user() != user {
			b.logIn(user, plainPassword)
		}
		test(b)
		b.eval("0", nil) // Events that are on their way arrive before the answer.
	})
}

func (b *browser) send(method string, with params, out any) {
	b.t.Helper()
	if err := b.tools.send(method, with, out); err != nil {
		b.t.Fatal(err)
	}
}

// tryEval evaluates JavaScript in the page, awaits it, and decodes it into out unless that is nil.
func (b *browser) tryEval(expression string, out any) error {
	var answer struct {
		Result           struct{ Value json.RawMessage }
		ExceptionDetails json.RawMessage
	}
	err := b.tools.send("Runtime.evaluate", params{"expression": expression, "awaitPromise": true, "returnByValue": true}, &answer)
	switch {
	case err != nil:
		return err
	case answer.ExceptionDetails != nil:
		return fmt.Errorf("%s: %s", expression, answer.ExceptionDetails)
	case out == nil:
		return nil
	}
	return json.Unmarshal(answer.Result.Value, out)
}

func (b *browser) eval(expression string, out any) {
	b.t.Helper()
	if err := b.tryEval(expression, out); err != nil {
		b.t.Fatal(err)
	}
}

// js writes values as the arguments of a JavaScript call.
func js(values ...any) string {
	text, _ := json.Marshal(values) // The tests pass only plain data.
	return string(text[1 : len(text)-1])
}

// step repeats a step of testdata/driver.js until it is done.
func (b *browser) step(name string, args ...any) {
	b.t.Helper()
	b.repeat(fmt.Sprintf("%s(%s)", name, js(args...)))
}

func (b *browser) repeat(call string) {
	b.t.Helper()
	for begin := time.Now(); ; {
		var obstacle string
		if err := b.tryEval("repeatStep(1000, steps => steps."+call+")", &obstacle); err != nil {
			obstacle = err.Error() // Evaluation fails while the document is being replaced.
			time.Sleep(50 * time.Millisecond)
		}
		faults := b.takeFaults()
		if obstacle == "" && len(faults) == 0 {
			return
		}
		if len(faults) > 0 || time.Since(begin) > browserPatience() {
			var page string
			_ = b.tryEval("location.hash + '\\n' + [...document.querySelectorAll('dialog, #corner, main')].map(e => e.innerText).join(' | ').replace(/\\s+/g, ' ').slice(0, 3000)", &page) // The text only explains the failure.
			b.t.Fatalf("%s: %s\n%s\nThe page: %s", call, obstacle, strings.Join(faults, "\n"), page)
		}
	}
}

// browserPatience is how long a step may wait. ATOLL_CONSOLE_PATIENCE shortens it, for whoever
// writes a test.
func browserPatience() time.Duration {
	if d, err := time.ParseDuration(os.Getenv("ATOLL_CONSOLE_PATIENCE")); err == nil {
		return d
	}
	return patience
}

// open goes to an address such as "#volumes", and waits until its page has been redrawn.
func (b *browser) open(address string) {
	b.t.Helper()
	b.eval(fmt.Sprintf(`forgetMessages(); history.pushState(null, '', %s); dispatchEvent(new Event('hashchange'))`, js(address)), nil)
	b.step("loaded", address)
}

// see waits until the window shows all texts. White space counts as one space.
func (b *browser) see(texts ...string) {
	b.t.Helper()
	b.step("see", "body", texts, true)
}

// seeIn is like see, but looks only in the elements that match a CSS selector.
func (b *browser) seeIn(selector string, texts ...string) {
	b.t.Helper()
	b.step("see", selector, texts, true)
}

// seeNo waits until the page, without navigation, dialogs and messages, shows none of the texts.
func (b *browser) seeNo(texts ...string) {
	b.t.Helper()
	b.step("see", "#page", texts, false)
}

// until waits until a JavaScript expression is true.
func (b *browser) until(expression string) {
	b.t.Helper()
	b.repeat("holds(" + expression + ")")
}

// click presses the buttons, links or checkboxes with exactly these texts or labels, one after
// another. While a menu or dialog is open, it looks only there.
func (b *browser) click(labels ...string) {
	b.t.Helper()
	for _, label := range labels {
		b.step("click", label)
	}
}

// clickNear is like click, but looks only in the smallest row, list item or card that shows the text.
func (b *browser) clickNear(text, label string) {
	b.t.Helper()
	b.step("clickNear", text, label)
}

// fill sets the field with this label. For a list, value is an option's value or part of its text.
func (b *browser) fill(label, value string) {
	b.t.Helper()
	b.step("fill", label, value)
}

// submit presses a dialog's button, and waits until the dialog has closed.
func (b *browser) submit(label string) {
	b.t.Helper()
	b.eval(`void (globalThis.submitted = [...document.querySelectorAll('dialog[open]')].at(-1))`, nil)
	b.click(label)
	b.until(`!(submitted ?? document.querySelector('dialog'))?.open`)
}

// press types keys: single characters, or names such as "Enter".
func (b *browser) press(keys ...string) {
	b.t.Helper()
	codes := map[string]int{"Tab": 9, "Enter": 13, "Escape": 27, "ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}
	for _, key := range keys {
		event := params{"type": "keyDown", "key": key, "windowsVirtualKeyCode": codes[key]}
		if key == "Enter" {
			event["text"] = "\r"
		} else if codes[key] == 0 {
			event["text"] = key
		}
		b.send("Input.dispatchKeyEvent", event, nil)
		event["type"] = "keyUp"
		b.send("Input.dispatchKeyEvent", event, nil)
	}
}

// chooseFiles gives local files to the page's file picker.
func (b *browser) chooseFiles(paths ...string) {
	b.t.Helper()
	var input struct{ Result struct{ ObjectID string } }
	b.send("Runtime.evaluate", params{"expression": "document.querySelector('input[type=file]')"}, &input)
	b.send("DOM.setFileInputFiles", params{"objectId": input.Result.ObjectID, "files": paths}, nil)
}

// user returns who is logged in, or "".
func (b *browser) user() (name string) {
	b.t.Helper()
	b.eval(`JSON.parse(localStorage.getItem('atoll'))?.user ?? ''`, &name)
	return name
}

// logOut ends the session, if there is one.
func (b *browser) logOut() {
	b.t.Helper()
	if b.user() != "" {
		b.open("#account")
		b.eval(`document.querySelector('#menu-opener').ariaExpanded = 'true'`, nil)
		b.click("Log out")
	}
	b.seeIn("#login", "Log in")
}

// logInAsRoot follows the URL that "atoll console" prints.
func (b *browser) logInAsRoot() {
	b.t.Helper()
	if b.user() == "root" {
		return
	}
	b.logOut()
	_, code, _ := strings.Cut(strings.TrimSpace(b.s.atoll("console")), "#")
	b.eval("location.hash = "+js(code), nil)
	b.until(`document.querySelector('#page > .page:not([aria-busy])')`)
}

// logIn uses the form.
func (b *browser) logIn(user, password string) {
	b.t.Helper()
	b.logOut()
	b.fill("User", user)
	b.fill("Password", password)
	b.click("Log in")
	b.until(`document.querySelector('#page > .page:not([aria-busy])')`)
}

func (b *browser) resize(width int) {
	b.t.Helper()
	b.send("Emulation.setDeviceMetricsOverride", params{"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
}

// look checks that what is on the screen needs no sideways scrolling on a desktop or a phone, and
// shows no trace of a missing value. If ATOLL_SCREENSHOTS names a directory, it saves pictures there
// as NAME-WIDTH-THEME.png.
func (b *browser) look(name string) {
	b.t.Helper()
	b.eval(`document.querySelector('#toasts')?.replaceChildren()`, nil)
	for _, width := range []int{phoneWidth, desktopWidth} {
		b.resize(width)
		b.until(fmt.Sprintf("innerWidth === %d", width))
		b.saveScreenshots(fmt.Sprintf("%s-%d", name, width))
		var page struct {
			Overflow int
			Text     string
		}
		b.eval(`({text: document.body.innerText, overflow: Math.max(...[document.documentElement,
			...document.querySelectorAll('.card, dialog')].map(e => e.scrollWidth - e.clientWidth))})`, &page)
		if page.Overflow > 1 {
			b.t.Errorf("%s is %d pixels too wide for %d", name, page.Overflow, width)
		}
		if slices.ContainsFunc([]string{"undefined", "NaN", "[object ", "Invalid Date"}, func(s string) bool { return strings.Contains(page.Text, s) }) {
			b.t.Errorf("%s shows a missing value:\n%s", name, page.Text)
		}
	}
}

func (b *browser) saveScreenshots(name string) {
	b.t.Helper()
	dir := os.Getenv("ATOLL_SCREENSHOTS")
	if dir == "" {
		return
	}
	for _, theme := range []string{"dark", "light"} {
		b.send("Emulation.setEmulatedMedia", params{"features": []params{{"name": "prefers-color-scheme", "value": theme}}}, nil)
		var clip params
		b.eval(`({x: 0, y: 0, scale: 1, width: innerWidth, height: Math.min(3000, document.documentElement.scrollHeight)})`, &clip)
		var picture struct{ Data []byte }
		b.send("Page.captureScreenshot", params{"captureBeyondViewport": true, "clip": clip}, &picture)
		if err := os.WriteFile(filepath.Join(dir, name+"-"+theme+".png"), picture.Data, 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
}
