package resp

import (
	"slices"
	"sort"
	"strings"

	"github.com/atollstore/atoll/internal/medium/db"
)

func pubsubCommands() []commandRow {
	return []commandRow{
		{"subscribe", -2, listener, 0, 0, 0, (*conn).subscribe},
		{"psubscribe", -2, listener, 0, 0, 0, (*conn).subscribe},
		{"ssubscribe", -2, listener, 0, 0, 0, (*conn).subscribe},
		{"unsubscribe", -1, listener, 0, 0, 0, (*conn).unsubscribeSome},
		{"punsubscribe", -1, listener, 0, 0, 0, (*conn).unsubscribeSome},
		{"sunsubscribe", -1, listener, 0, 0, 0, (*conn).unsubscribeSome},
		{"publish", 3, 0, 0, 0, 0, (*conn).publish},
		{"spublish", 3, 0, 0, 0, 0, (*conn).publish},
		{"pubsub", -2, 0, 0, 0, 0, (*conn).pubsub},
	}
}

// hub is who hears which channels, of the clients of one user.
type hub struct {
	channels, patterns map[string]map[*conn]struct{}
}

func (s *Server) hub(user string) *hub {
	if s.hubs[user] == nil {
		s.hubs[user] = &hub{make(map[string]map[*conn]struct{}), make(map[string]map[*conn]struct{})}
	}
	return s.hubs[user]
}

// subscriptions are the channels that a client hears: by name, by pattern, and
// those of shards, of which there is one.
type subscriptions struct {
	channels, patterns, shards map[string]struct{}

	bytes int // see mayKeep
}

func (s *subscriptions) count() int { return len(s.channels) + len(s.patterns) + len(s.shards) }

// shardChannel keeps the channels of shards apart from the others.
const shardChannel = "\x00shard\x00"

// kindOf returns the client's and the user's tables for a command.
func (c *conn) kindOf(name string) (mine *map[string]struct{}, all map[string]map[*conn]struct{}, prefix string) {
	h := c.l.s.hub(c.user)
	switch strings.TrimPrefix(name, "un")[0] {
	case 'p':
		return &c.subs.patterns, h.patterns, ""
	}
	if strings.HasPrefix(name, "ss") || name == "sunsubscribe" {
		return &c.subs.shards, h.channels, shardChannel
	}
	return &c.subs.channels, h.channels, ""
}

func (c *conn) subscribe(_ *db.Tx, a [][]byte) {
	name := c.nameOf(a)
	mine, all, prefix := c.kindOf(name)
	size := 0
	for _, ch := range a[1:] {
		size += subscriptionSize(ch)
	}
	if !c.mayKeep(size) {
		return
	}
	for _, ch := range a[1:] {
		if *mine == nil {
			*mine = make(map[string]struct{})
		}
		if _, had := (*mine)[string(ch)]; !had {
			c.countSubscription(topic{name, string(ch)}, 1)
			c.subs.bytes += subscriptionSize(ch)
		}
		(*mine)[string(ch)] = struct{}{}
		key := prefix + string(ch)
		if all[key] == nil {
			all[key] = make(map[*conn]struct{})
		}
		all[key][c] = struct{}{}
		c.wakeAnnouncer(ch)
		c.subscribed(name, ch, prefix != "")
	}
	c.awaitLinks(c.user)
}

// subscribes reports whether a command begins or ends subscriptions.
func (cmd *command) subscribes() bool { return strings.HasSuffix(cmd.name, "subscribe") }

// postponed is a command of a transaction that subscribes or unsubscribes. That could not be
// taken back, so it runs after the others.
type postponed struct {
	queued
	at int // where its reply belongs in that of EXEC
}

// runPostponed runs them, and puts their replies into that of EXEC, which has so many bytes at the
// end of the output.
func (c *conn) runPostponed(list []postponed, replyBytes int) {
	if len(list) == 0 {
		return
	}
	from, following := c.end()-replyBytes, make([][][]byte, len(list))
	for i, p := range slices.Backward(list) {
		following[i] = c.takeOutput(from + p.at)
	}
	for i, p := range list {
		c.execute(p.cmd, nil, p.a)
		c.putOutput(following[i]...)
	}
}

func (c *conn) subscribed(event string, channel []byte, shard bool) {
	c.push(3)
	c.text(event)
	if channel == nil {
		c.null()
	} else {
		c.bulk(channel)
	}
	n := len(c.subs.channels) + len(c.subs.patterns)
	if shard {
		n = len(c.subs.shards)
	}
	c.int(int64(n))
}

func (c *conn) unsubscribeSome(_ *db.Tx, a [][]byte) {
	name := c.nameOf(a)
	mine, all, prefix := c.kindOf(name)
	list := a[1:]
	if len(list) == 0 {
		for ch := range *mine {
			list = append(list, []byte(ch))
		}
		if len(list) == 0 {
			c.subscribed(name, nil, prefix != "")
		}
	}
	for _, ch := range list {
		if _, had := (*mine)[string(ch)]; had {
			c.countSubscription(topic{strings.Replace(name, "un", "", 1), string(ch)}, -1)
			c.subs.bytes -= subscriptionSize(ch)
		}
		delete(*mine, string(ch))
		drop(all, prefix+string(ch), c)
		c.subscribed(name, ch, prefix != "")
	}
	c.awaitLinks(c.user)
}

func drop(all map[string]map[*conn]struct{}, key string, c *conn) {
	delete(all[key], c)
	if len(all[key]) == 0 {
		delete(all, key)
	}
}

// unsubscribe ends all of a client's subscriptions without a word.
func (c *conn) unsubscribe() {
	h := c.l.s.hub(c.user)
	for ch := range c.subs.channels {
		drop(h.channels, ch, c)
		c.countSubscription(topic{"subscribe", ch}, -1)
	}
	for ch := range c.subs.shards {
		drop(h.channels, shardChannel+ch, c)
		c.countSubscription(topic{"ssubscribe", ch}, -1)
	}
	for ch := range c.subs.patterns {
		drop(h.patterns, ch, c)
		c.countSubscription(topic{"psubscribe", ch}, -1)
	}
	c.subs = subscriptions{}
}

func (c *conn) publish(_ *db.Tx, a [][]byte) {
	h, m := c.l.s.hub(c.user), message{is(a[0], "spublish"), string(a[1]), a[2]}
	if j := c.l.jobs.current; j != nil {
		m.text = slices.Clone(m.text)
		j.messages = append(j.messages, m)
		c.int(h.receivers(m))
		return
	}
	if c.multi != nil { // of a transaction, which may yet be lost
		c.l.sources = c.used
		defer func() { c.l.sources = [2]*db.DB{} }()
	}
	c.int(h.publish(m))
}

// publish sends a message and returns how many clients hear it.
func (h *hub) publish(m message) int64 {
	if m.sharded {
		return h.send(delivery{topic{"ssubscribe", m.channel}, m.channel, m.text})
	}
	return h.tell(m.channel, m.text)
}

// receivers returns what publish would.
func (h *hub) receivers(m message) int64 {
	if m.sharded {
		return h.count(topic{"ssubscribe", m.channel})
	}
	n := h.count(topic{"subscribe", m.channel})
	for pattern := range h.patterns {
		if glob([]byte(pattern), []byte(m.channel)) {
			n += h.count(topic{"psubscribe", pattern})
		}
	}
	return n
}

// tell sends a message to all who hear a channel and returns how many there are.
func (h *hub) tell(channel string, payload []byte) int64 {
	n := h.send(delivery{topic{"subscribe", channel}, channel, payload})
	for pattern := range h.patterns {
		if glob([]byte(pattern), []byte(channel)) {
			n += h.send(delivery{topic{"psubscribe", pattern}, channel, payload})
		}
	}
	return n
}

// subscribers returns the clients and links that have subscribed to a topic.
func (h *hub) subscribers(t topic) map[*conn]struct{} {
	switch t.command {
	case "psubscribe":
		return h.patterns[t.name]
	case "ssubscribe":
		return h.channels[shardChannel+t.name]
	}
	return h.channels[t.name]
}

// count returns how many clients of all servers have subscribed to a topic.
func (h *hub) count(t topic) (n int64) {
	for c := range h.subscribers(t) {
		n += c.weight(t)
	}
	return n
}

// send sends a message to the subscribers of its topic and returns how many there are.
func (h *hub) send(m delivery) (n int64) {
	for _, c := range byAge(h.subscribers(m.topic)) {
		n += c.weight(m.topic)
		c.send(m)
	}
	return n
}

// send gives a message to a subscriber.
func (c *conn) send(m delivery) {
	if !c.hear() {
		return
	}
	switch m.topic.command {
	case "psubscribe":
		c.push(4)
		c.text("pmessage")
		c.text(m.topic.name)
	case "ssubscribe":
		c.push(3)
		c.text("smessage")
	default:
		c.push(3)
		c.text("message")
	}
	c.text(m.channel)
	c.bulk(m.payload)
}

func byAge(clients map[*conn]struct{}) []*conn {
	list := make([]*conn, 0, len(clients))
	for c := range clients {
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b *conn) int { return int(a.id - b.id) })
	return list
}

// hearLimit is how much a client that does not read its messages may have waiting.
const hearLimit = 32 << 20

// hear prepares a client for a message that it did not ask for now.
func (c *conn) hear() bool {
	if unread := c.end() - c.sent; unread > hearLimit && !c.link || unread > outClose || c.long.going != nil {
		c.l.s.log.Warn("client dropped: it does not read its messages", "peer", c.peer)
		c.close()
		return false
	}
	c.join()
	for _, d := range c.l.sources {
		if d != nil {
			c.uses(d)
		}
	}
	if c.away { // its replies leave later, and this with them
		c.l.again = append(c.l.again, c)
	}
	return true
}

func (c *conn) pubsub(_ *db.Tx, a [][]byte) {
	h := c.l.s.hub(c.user)
	shard := len(a[1]) > 5 && is(a[1][:5], "shard")
	switch sub := a[1]; {
	case c.answerLink(a):
	case (is(sub, "channels") || is(sub, "shardchannels")) && len(a) <= 3:
		var list [][]byte
		for ch := range h.channels {
			if strings.HasPrefix(ch, shardChannel) != shard {
				continue
			}
			ch = strings.TrimPrefix(ch, shardChannel)
			if len(a) == 2 || glob(a[2], []byte(ch)) {
				list = append(list, []byte(ch))
			}
		}
		sort.Slice(list, func(i, j int) bool { return string(list[i]) < string(list[j]) })
		c.list(list)
	case is(sub, "numsub") || is(sub, "shardnumsub"):
		c.array(2 * (len(a) - 2))
		for _, ch := range a[2:] {
			c.bulk(ch)
			t := topic{"subscribe", string(ch)}
			if shard {
				t.command = "ssubscribe"
			}
			c.int(h.count(t))
		}
	case is(sub, "numpat") && len(a) == 2:
		c.int(int64(len(h.patterns)))
	default:
		c.subcommand(a)
	}
}

// subcommand answers to one that does not exist.
func (c *conn) subcommand(a [][]byte) {
	c.fail("ERR unknown subcommand or wrong number of arguments for '" + string(a[1]) + "'. Try " + strings.ToUpper(c.last) + " HELP.")
}

// keyspace publishes events of a database to one of its users, if they are asked for.
func (s *Server) keyspace(as alias, events []db.Event) {
	if s.events == "" {
		return
	}
	h, database := s.hub(as.user), as.name
	if Numbered(database) {
		database = database[2:]
	}
	for _, e := range events {
		if !strings.ContainsRune(s.events, rune(e.Class)) && !(strings.Contains(s.events, "A") && e.Class != 'n' && e.Class != 'm') {
			continue
		}
		if strings.Contains(s.events, "K") {
			h.tell("__keyspace@"+database+"__:"+e.Key, []byte(e.Name))
		}
		if strings.Contains(s.events, "E") {
			h.tell("__keyevent@"+database+"__:"+e.Name, []byte(e.Key))
		}
	}
}

// glob matches text against a pattern as Redis does: * ? [a-z] [^a] and escapes.
// Its time is the product of both lengths at most.
func glob(p, s []byte) bool {
	starP, starS := -1, 0
	i, j := 0, 0
	for j < len(s) {
		if i < len(p) && p[i] == '*' {
			i++
			starP, starS = i, j
			continue
		}
		if i < len(p) {
			if next, ok := one(p, i, s[j]); ok {
				i = next
				j++
				continue
			}
		}
		if starP < 0 {
			return false
		}
		starS++
		i, j = starP, starS
	}
	for i < len(p) && p[i] == '*' {
		i++
	}
	return i == len(p)
}

// one matches a byte against the element of the pattern at i, and returns where the
// next begins.
func one(p []byte, i int, b byte) (next int, ok bool) {
	switch p[i] {
	case '?':
		return i + 1, true
	case '\\':
		if i+1 < len(p) {
			i++
		}
		return i + 1, p[i] == b
	case '[':
		return class(p, i+1, b)
	}
	return i + 1, p[i] == b
}

func class(p []byte, i int, b byte) (next int, ok bool) {
	not := i < len(p) && p[i] == '^'
	if not {
		i++
	}
	for ; i < len(p) && p[i] != ']'; i++ {
		switch {
		case p[i] == '\\' && i+1 < len(p):
			i++
			ok = ok || p[i] == b
		case i+2 < len(p) && p[i+1] == '-':
			low, high := p[i], p[i+2]
			if low > high {
				low, high = high, low
			}
			ok = ok || b >= low && b <= high
			i += 2
		default:
			ok = ok || p[i] == b
		}
	}
	return min(i+1, len(p)), ok != not
}
