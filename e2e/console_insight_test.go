package e2e_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/catalog"
	recorded "github.com/atollstore/atoll/internal/cluster/history"
)

func consoleOverview(b *browser) {
	name := "overview-" + b.user()
	b.create("fs", name)
	b.putFile(name+":/file", "text")
	b.open("#")
	b.see("Healthy", "3 of 3 up", "available with 3 replicas", "Held by versions", "Other files", "Reclaimable", "Throughput", "Mean latency")
	b.seeNo("First steps")
	if b.user() == "root" {
		b.seeIn(".recent", name)
	} else {
		b.seeNo("Recent events")
		b.see("Your media", "Quota")
	}
	b.fill("Period", "24 hours")
	b.until(`location.hash === '#?range=86400s' && document.querySelector('.time-axis').children.length >= 5`)
}

// fillForBrowser makes 120 keys named user:NNN, one of each collection, and some that are odd.
func fillForBrowser(b *browser, r *redis.Conn) {
	ctx := b.t.Context()
	_, err := r.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range 120 {
			p.Set(ctx, fmt.Sprintf("user:%03d", i), "old", 0)
			p.RPush(ctx, "queue", fmt.Sprint("job ", i))
		}
		p.Set(ctx, "\x00\xff\\中\u202e", "\x01\xfe", time.Hour)
		p.Set(ctx, "<img src=x onerror=alert(1)>", "<script>alert(1)</script>\nsecond line", 0)
		p.Set(ctx, "large", strings.Repeat("x", 70_000)+"the end", 0)
		p.HSet(ctx, "profile", "name", "Ann", "photo", strings.Repeat("p", 5000))
		p.SAdd(ctx, "colours", "red")
		p.ZAdd(ctx, "scores", redis.Z{Score: 1.5, Member: "ann"})
		p.XAdd(ctx, &redis.XAddArgs{Stream: "log", ID: "1-1", Values: []string{"level", "info"}})
		return nil
	})
	if err != nil {
		b.t.Fatal(err)
	}
}

func consoleKeys(b *browser) {
	const version = "before-the-migration-of-all-users" // It makes the picker wider than a phone.
	ctx, name := b.t.Context(), "keys-"+b.user()
	b.create("db", name)
	b.open("#keys/" + name)
	b.see("This database has no keys.")
	pool := redis.NewClient(&redis.Options{Addr: b.s.redisAddr(), ReadTimeout: patience, ClientName: "<b>worker</b>"})
	defer pool.Close()
	r := pool.Conn()
	defer r.Close()
	do := func(args ...any) {
		if err := r.Do(ctx, args...).Err(); err != nil {
			b.t.Fatal(err)
		}
	}
	do("SELECT", name)
	fillForBrowser(b, r)
	b.call("VersionService/CreateVersion", params{"media": []string{name}, "name": version}, nil)
	do("SET", "user:119", "new")

	b.open("#keys/" + name)
	b.see("1–50 of 128 keys")
	for key, want := range map[string][]string{
		`\x00\xff\\中\xe2\x80\xae`:      {`\x01\xfe`, "expires in"},
		"<img src=x onerror=alert(1)>": {"<script>alert(1)</script> second line", "does not expire"},
		"colours":                      {"1 member", "red"}, "scores": {"ann 1.5"}, "log": {"1-1 level info"},
	} {
		b.click(key)
		b.seeIn(".value", want...)
	}
	b.click("large")
	b.seeIn(".value", "Bytes 1–65,536 of 70,007")
	b.clickNear("Bytes 1", "Next")
	b.seeIn(".value", "xthe end")
	b.fill("Show as", "Hexadecimal")
	b.seeIn(".value", "78 74 68 65 20 65 6e 64")
	b.click("queue")
	b.clickNear("job 49", "Next")
	b.seeIn(".value", "50 job 50", "51–100 of 120")
	b.click("profile")
	b.seeIn(".value", "name Ann", "The first 4 KiB of 4.88 KiB")
	if b.user() == "root" {
		b.look("keys")
	}

	b.clickNear("user:000", "Next")
	b.see("51–100 of 128 keys")
	b.clickNear("user:050", "Previous")
	b.fill("Search keys", `\x00\xff\\`)
	b.see("Matches 1–1 among 128 keys")
	b.fill("Type", "hash")
	b.see("No key matches.")
	find := func(value string) {
		b.fill("Type", "string")
		b.fill("Match", "Contains")
		b.fill("Search keys", ":119")
		b.click("user:119")
		b.seeIn(".value", value)
	}
	find("new")
	do("DEL", "user:119")
	b.click("user:119")
	b.seeIn(".value", "no longer exists")
	b.fill("Version", "Version 1")
	b.see("1–50 of 128 keys")
	find("old")
	b.open("#medium/" + name)
	b.click("Actions for "+name+"@"+version, "Browse keys")
	b.see("1–50 of 128 keys")

	b.open("#medium/" + name)
	b.seeIn(".medium-health", "healthy", "None of its data is lost if any 2 of its nodes fail", "Node 3", "Redis")
	if b.user() == "root" {
		b.seeIn(".medium-health", "<b>worker</b>")
	} else { // The Redis client belongs to root.
		b.seeIn(".medium-health", "not shown")
	}
}

func consoleNodes(b *browser) {
	b.open("#nodes")
	b.see("3 of 3 disks up", "(this server)")
	b.click("Add a machine…")
	b.seeIn("dialog", "atoll server --join "+b.s.api()+" --token ", "loopback")
	b.click("Close", "Actions for node 3", "Drain…", "Drain")
	b.seeIn("dialog .error", "node") // Three replicas need all three.
	b.click("Cancel", "Add a disk…")
	b.fill("Directory", "relative")
	b.click("Add")
	b.seeIn("dialog .error", "absolute")
	b.click("Cancel")
	b.eval(`document.querySelector('[aria-label^="Actions for host"]').click()`, nil)
	b.click("Start maintenance…")
	b.seeIn("dialog", "cannot be put in maintenance", "no quorum") // The only host cannot be spared.
	b.click("Close")
}

// dayOfHistory returns samples of a server that was stopped for two hours of the last day.
func dayOfHistory() (samples []recorded.Sample) {
	end := time.Now().Truncate(recorded.Step)
	for age := recorded.Keep; age > 0; age -= recorded.Step {
		if age > 8*time.Hour && age < 10*time.Hour {
			continue
		}
		wave := func(period, height float64) int64 { return int64(height * (1.1 + math.Sin(age.Hours()/period))) }
		reads, writes := wave(2, 20_000), wave(0.7, 9000)
		samples = append(samples, recorded.Sample{
			Time: end.Add(-age).UnixMilli(), Total: 8 << 30, Used: 1<<30 - int64(age.Seconds()*9000), Reclaimable: wave(1, 1<<26),
			Activity: catalog.Activity{
				ReadBytes: reads << 14, WrittenBytes: writes << 14,
				Reads:  catalog.Operations{Count: reads, Took: time.Duration(reads * 200_000)},
				Writes: catalog.Operations{Count: writes, Took: time.Duration(writes * (500_000 + 40*writes))},
			},
		})
	}
	return samples
}

// consoleDegraded uses a demo, whose nodes it can kill.
func consoleDegraded(b *browser) {
	d := newDemo(b.t)
	if err := os.MkdirAll(d.data, 0o700); err != nil {
		b.t.Fatal(err)
	}
	for name, content := range map[string][]byte{"demo": nil, "history": recorded.Encode(dayOfHistory())} { // The files are as an earlier demo would leave them.
		if err := os.WriteFile(filepath.Join(d.data, name), content, 0o600); err != nil {
			b.t.Fatal(err)
		}
	}
	d.startDemo()
	b.visit(d)
	b.logInAsRoot()

	b.open("#?range=86400s")
	b.seeIn(".chart", "MiB/s", "4K/s", "ms", "Volume reads")
	b.until(`document.querySelector('.chart .line').getAttribute('d').match(/M/g).length >= 2`) // The gap splits the line.
	b.eval(`document.querySelector('.plot').focus()`, nil)
	b.press("ArrowLeft", "ArrowLeft", "ArrowLeft", "ArrowLeft", "ArrowLeft", "ArrowLeft")
	b.until(`document.querySelector('.moment').textContent && /Read [\d.]+ MiB/.test(document.querySelector('.legend').textContent)`)
	b.look("day-overview")

	b.create("fs", "photos")
	b.putFile("photos:/file", "text")
	var health struct{ Nodes []struct{ ID int } }
	b.call("InsightService/GetMediumHealth", params{"name": "photos"}, &health)
	victim := health.Nodes[0].ID
	actions, tile := fmt.Sprint("Actions for node ", victim), fmt.Sprintf(`[data-node="%d"]`, victim)
	b.open("#nodes")
	b.click(actions, "Demo: kill")
	b.seeIn(tile, "Not answering")
	b.until(fmt.Sprintf(`!document.querySelector(%s)`, js(tile+" > .bar")))
	b.look("degraded-nodes")
	lookAtAllPages(b, "degraded")
	b.open("#medium/photos")
	b.seeIn(".medium-health", "Node")
	b.seeIn("#health", "The cluster is")
	b.look("degraded-medium")

	b.open("#nodes")
	b.click(actions, "Demo: revive")
	b.seeIn(tile, "free of")
	b.click("Add a disk…")
	b.submit("Add")
	b.see("6 of 6 disks up")
	b.click(actions, "Drain…")
	b.submit("Drain")
	b.click(actions, "Undrain")
	b.see("active again")
	b.click(actions, "Drain…")
	b.submit("Drain")
	b.seeIn(tile, "drained")
	b.click(actions, "Remove…")
	b.submit("Remove")
	b.until(fmt.Sprintf(`!document.querySelector(%s)`, js(tile)))
}
