package mimei_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The bugs of others do not come either when the server that has sessions and media is
// killed, and another that has been running takes them over.
func TestBugsOfOthersAfterTakeover(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	heir, p := start(t), newPlace(t)
	a, err := api.NewClient("unix:"+heir.socket, api.Credential{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	token, err := a.Cluster.CreateToken(t.Context(), &atollv1.CreateTokenRequest{})
	if err != nil {
		t.Fatal(err)
	}
	p.args = append(p.args, "--roles", "gateway", "--join", heir.addr, "--token", token.Token)
	p.runApart()
	t.Cleanup(p.kill)
	lookForBugs(t, p, func() {
		p.kill()
		p.addr, p.socket, p.typed = heir.addr, heir.socket, heir.typed
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			_, err := p.local("GetVarByContext", "", "context_ppt")
			if err == nil {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("nobody took over: %v", err)
			}
		}
	})
}

// commitUntil has several count in transactions while end kills the server. What it returns
// checks that TxStatus tells each what became of the commit whose answer was lost.
func commitUntil(p *place, sid string, end func()) (told func(sid string)) {
	mid := p.text("MMCreate", sid, "", "", "{{auto}}", 2, 0)
	url := p.url("/mimei/")
	lost := make([]int64, 4) // the first transaction of each without an answer
	var begun, ended sync.WaitGroup
	for i := range lost {
		h, key := p.text("MMOpen", sid, mid, ""), fmt.Sprint(i)
		begun.Add(1)
		running := sync.OnceFunc(begun.Done)
		ended.Go(func() {
			defer running()
			for lost[i] = 1; ; lost[i]++ {
				for _, call := range [][]any{{"Begin", h, 0}, {"Incr", h, key}, {"Rpush", h, key, 1}, {"Commit", h, fmt.Sprint(key, " ", lost[i])}} {
					if _, err := ask(client, url+call[0].(string), call[1:]); err != nil {
						return
					}
				}
				running()
			}
		})
	}
	begun.Wait()
	end()
	ended.Wait()
	return func(sid string) {
		h := p.text("MMOpen", sid, mid, "")
		for i, n := range lost {
			key := fmt.Sprint(i)
			p.is(true, "TxStatus", h, fmt.Sprint(key, " ", n-1))
			if p.do("TxStatus", h, fmt.Sprint(key, " ", n)) == false {
				n--
			}
			p.is(n, "Get", h, key)
			p.is(n, "Llen", h, key)
		}
	}
}
