package tiertest

import "testing"

// FigureMark begins the log lines that the scenario "growth" of bench collects.
const FigureMark = "figure: "

// Figure logs a row of that scenario: the work, what was measured, and the goal. The scenario runs the tests
// whose names begin with TestGrowth, at their full size. They assert counts, and only report real times.
func Figure(t testing.TB, work, measured, goal string) {
	t.Helper()
	t.Logf("%s%s | %s | %s", FigureMark, work, measured, goal)
}
