package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"petal/tools/testenv"
)

// browser is a headless Chromium, driven through chromedriver with the WebDriver protocol.
type browser struct {
	t       testing.TB
	session string // URL of the WebDriver session
	origin  string // the only origin that pages may contact
	driver  int    // the process group of chromedriver and all of Chromium
}

type object = map[string]any

// watched logs the console and all requests, which costs memory.
var watched = object{"browser": "WARNING", "performance": "ALL"}

// startBrowser starts a browser for the dashboard at an address. logs selects what it records.
func startBrowser(t testing.TB, address string, logs object) *browser {
	t.Helper()
	testenv.Need(t, testenv.Chromium)
	port, profile := freePort(t), t.TempDir()
	cmd := command(t, "chromedriver", fmt.Sprintf("--port=%d", port))
	cmd.SysProcAttr.Setpgid = true
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); cmd.Wait() })
	b := &browser{t: t, session: fmt.Sprintf("http://127.0.0.1:%d", port), origin: "https://" + address, driver: cmd.Process.Pid}
	eventually(t, runLimit, "chromedriver answers", func() bool { return b.try("GET", "/status", nil, nil) == nil })
	args := []string{"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-smooth-scrolling", "--force-prefers-reduced-motion",
		"--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--disable-dev-shm-usage", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--user-data-dir=" + profile,
		"--explicitly-allowed-ports=" + address[strings.LastIndex(address, ":")+1:]} // Chromium blocks some of the ports that tests choose
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // it does not start as root otherwise
	}
	var made struct{ SessionID string }
	b.call("POST", "/session", object{"capabilities": object{"alwaysMatch": object{"acceptInsecureCerts": true,
		"timeouts":           object{"script": runLimit.Milliseconds()},
		"goog:chromeOptions": object{"args": args}, "goog:loggingPrefs": logs}}}, &made)
	b.session += "/session/" + made.SessionID
	t.Cleanup(func() { b.try("DELETE", "", nil, nil) })
	b.look(1280, "light")
	return b
}

func (b *browser) try(method, path string, body, answer any) error {
	var text bytes.Buffer
	if body != nil {
		json.NewEncoder(&text).Encode(body)
	}
	req, _ := http.NewRequest(method, b.session+path, &text)
	resp, err := (&http.Client{Timeout: 2 * runLimit}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var got struct{ Value json.RawMessage }
	if err := json.NewDecoder(resp.Body).Decode(&got); err != nil || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %v %.400s", method, path, err, got.Value)
	}
	if answer == nil {
		return nil
	}
	return json.Unmarshal(got.Value, answer)
}

func (b *browser) call(method, path string, body, answer any) {
	b.t.Helper()
	if err := b.try(method, path, body, answer); err != nil {
		b.t.Fatal(err)
	}
}

// devTools sends a command of the Chrome DevTools Protocol.
func (b *browser) devTools(name string, params object, answer any) {
	b.t.Helper()
	b.call("POST", "/goog/cdp/execute", object{"cmd": name, "params": params}, answer)
}

// look sets the window width and the colour scheme, "light" or "dark".
func (b *browser) look(width int, colours string) {
	b.t.Helper()
	b.devTools("Emulation.setDeviceMetricsOverride", object{"width": width, "height": 850, "deviceScaleFactor": 1, "mobile": false}, nil)
	b.devTools("Emulation.setEmulatedMedia", object{"features": []object{{"name": "prefers-color-scheme", "value": colours}}}, nil)
}

func (b *browser) open(path string) {
	b.t.Helper()
	b.call("POST", "/url", object{"url": b.origin + path}, nil)
}

// eval runs the body of a function in the page, and waits for a promise that it returns.
func (b *browser) eval(script string, answer any, args ...any) {
	b.t.Helper()
	b.call("POST", "/execute/sync", object{"script": script, "args": append([]any{}, args...)}, answer)
}

// until waits for an expression to be true on the current page, across page loads.
func (b *browser) until(expression string, args ...any) {
	b.t.Helper()
	done := false
	defer func() {
		if text := ""; !done && b.try("POST", "/execute/sync", object{"script": "return document.body.innerText", "args": []any{}}, &text) == nil {
			b.t.Logf("the page says:\n%s", text)
		}
	}()
	pace := time.NewTicker(100 * time.Millisecond) // each question takes CPU time from the page
	defer pace.Stop()
	eventually(b.t, healLimit, fmt.Sprint(expression, args), func() bool {
		b.try("POST", "/execute/sync", object{"script": "return document.readyState == 'complete' && Boolean(" + expression + ")",
			"args": append([]any{}, args...)}, &done)
		if !done {
			<-pace.C
		}
		return done
	})
}

// says waits until text is visible in the element that matches selector.
func (b *browser) says(selector, text string) {
	b.t.Helper()
	b.until("((e) => e?.checkVisibility() && e.innerText.replaceAll('\\u00a0', ' ').includes(arguments[1]))(document.querySelector(arguments[0]))",
		selector, text)
}

// The keys of WebDriver that have no character.
const (
	tabKey   = "\ue004"
	enterKey = "\ue007"
)

// press types on the keyboard, wherever the focus is.
func (b *browser) press(keys string) {
	b.t.Helper()
	var strokes []object
	for _, key := range keys {
		strokes = append(strokes, object{"type": "keyDown", "value": string(key)}, object{"type": "keyUp", "value": string(key)})
	}
	b.call("POST", "/actions", object{"actions": []object{{"type": "key", "id": "keyboard", "actions": strokes}}}, nil)
}

// tabTo presses Tab until the focus is on the element with the given accessible name. Chromium draws the page after
// each key, so in the short form the focus starts at the preceding element.
func (b *browser) tabTo(name string) {
	b.t.Helper()
	for try := range 10 {
		var presses int // an estimate
		b.eval(`const all = [...document.querySelectorAll("a, button, input, select, textarea, summary")].filter((e) => e.checkVisibility());
			const to = all.findIndex((e) => (e.ariaLabel ?? (e.labels?.[0] ?? e).textContent.trim()) == arguments[0]);
			if (arguments[1] && all[to] != document.activeElement) all[to - 1]?.focus();
			const at = all.indexOf(document.activeElement);
			return to < 0 ? -1 : at < 0 ? to + 1 : (to - at + all.length) % all.length`,
			&presses, name, try == 0 && !testenv.Full())
		if presses == 0 {
			return
		}
		b.press(strings.Repeat(tabKey, max(presses, 1)))
	}
	b.t.Fatalf("the keyboard does not reach %q", name)
}

// choose goes to a link or button by keyboard, presses Enter, and waits for the next page.
func (b *browser) choose(name string) {
	b.t.Helper()
	b.tabTo(name)
	b.eval("window.old = true", nil)
	b.press(enterKey)
	b.until("!window.old")
}

// fill replaces the contents of the field with the given label.
func (b *browser) fill(label, text string) {
	b.t.Helper()
	b.tabTo(label)
	b.eval("document.activeElement.select?.()", nil)
	b.press(text)
}

// complaints returns the console messages since the last call, and any requests to other hosts.
func (b *browser) complaints() (out []string) {
	b.t.Helper()
	var console, network []struct{ Message string }
	b.call("POST", "/se/log", object{"type": "browser"}, &console)
	for _, line := range console {
		if !strings.HasPrefix(line.Message, "chrome:") { // Chromium's start page
			out = append(out, line.Message)
		}
	}
	b.call("POST", "/se/log", object{"type": "performance"}, &network)
	for _, line := range network {
		var event struct {
			Message struct {
				Params struct {
					DocumentURL string
					Request     struct{ URL string }
				}
			}
		}
		json.Unmarshal([]byte(line.Message), &event)
		if p := event.Message.Params; strings.HasPrefix(p.DocumentURL, b.origin) && !strings.HasPrefix(p.Request.URL, b.origin+"/") {
			out = append(out, "a request for "+p.Request.URL)
		}
	}
	return out
}

// shoot saves a picture of the whole page if PETAL_SHOTS names a directory.
func (b *browser) shoot(name string) {
	b.t.Helper()
	dir := os.Getenv("PETAL_SHOTS")
	if dir == "" {
		return
	}
	var clip object
	b.eval("return {x: 0, y: 0, width: innerWidth, height: document.documentElement.scrollHeight, scale: 1}", &clip)
	var shot struct{ Data []byte }
	b.devTools("Page.captureScreenshot", object{"captureBeyondViewport": true, "clip": clip}, &shot)
	if err := os.WriteFile(filepath.Join(dir, name+".png"), shot.Data, 0o644); err != nil {
		b.t.Fatal(err)
	}
}
