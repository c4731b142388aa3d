package http

import (
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxConditions bounds the header If.
const maxConditions = 256

// condition says that a resource has a lock or an entity tag, or that it has not.
type condition struct {
	not         bool
	token, etag string // Exactly one of the two is set.
}

// conditionList holds if all its conditions do.
type conditionList struct {
	resource   string // The resource is a URL, or empty for the request's own.
	conditions []condition
}

// parseIf reads the header If (RFC 4918, 10.4), which holds if one of its lists does.
func parseIf(header string) (lists []conditionList, err error) {
	bad := invalid("If", header)
	var resource string
	var inList, not, pending bool // pending means that a resource has no list yet.
	count := 0
	for rest := strings.TrimSpace(header); rest != ""; rest = strings.TrimSpace(rest) {
		switch c := rest[0]; {
		case c == '(' && !inList:
			lists, inList, pending, rest = append(lists, conditionList{resource: resource}), true, false, rest[1:]
		case c == ')' && inList && !not && len(lists[len(lists)-1].conditions) > 0:
			inList, rest = false, rest[1:]
		case inList && !not && len(rest) >= 3 && strings.EqualFold(rest[:3], "not"):
			not, rest = true, rest[3:]
		case c == '<' && !pending, c == '[' && inList:
			end, next := ">", condition{not: not}
			text := &next.token
			if c == '[' {
				end, text = "]", &next.etag
			}
			var closed bool
			*text, rest, closed = strings.Cut(rest[1:], end)
			if !closed || *text == "" {
				return nil, bad
			}
			count++
			if count > maxConditions {
				return nil, fmt.Errorf("the header If has more than %d conditions: %w", maxConditions, atoll.ErrTooLarge)
			}
			not = false
			if inList {
				lists[len(lists)-1].conditions = append(lists[len(lists)-1].conditions, next)
			} else {
				resource, pending = next.token, true
			}
		default:
			return nil, bad
		}
	}
	if inList || pending {
		return nil, bad
	}
	return lists, nil
}
