package lua

import "math"

// Go's Pow, Exp and Log10 can be wrong in the last bits: Log10(1000) is less than 3. Scripts count
// digits and round with these, so they are computed with twice the precision and rounded once.

// wide is the unevaluated sum of a number and a much smaller one.
type wide struct{ high, low float64 }

var (
	wideLn2     = wide{math.Ln2, 2.3190468138462996e-17}
	wideInvLn10 = wide{math.Log10E, 1.098319650216765e-17}
)

// smallestNormal is the least number that has all bits of precision.
const smallestNormal = 0x1p-1022

func exactSum(a, b float64) wide {
	sum := a + b
	fromB := sum - a
	return wide{sum, (a - (sum - fromB)) + (b - fromB)}
}

func (a wide) plus(b wide) wide {
	sum := exactSum(a.high, b.high)
	return exactSum(sum.high, sum.low+a.low+b.low)
}

func (a wide) times(b wide) wide {
	product := float64(a.high * b.high)
	return exactSum(product, math.FMA(a.high, b.high, -product)+a.high*b.low+a.low*b.high)
}

func (a wide) dividedBy(d float64) wide {
	quotient := a.high / d
	return exactSum(quotient, (math.FMA(-quotient, d, a.high)+a.low)/d)
}

// expParts returns m and k for which e^x is (1+m) * 2^k.
func expParts(x wide) (m wide, k int) {
	const halvings, terms = 6, 11
	whole := math.Round(x.high / math.Ln2)
	r := x.plus(wideLn2.times(wide{high: -whole})).dividedBy(1 << halvings)
	for n := terms; n >= 1; n-- {
		m = m.plus(wide{high: 1}).times(r).dividedBy(float64(n))
	}
	for range halvings {
		m = m.times(m.plus(wide{high: 2}))
	}
	return m, int(whole)
}

func wideExp(x wide) float64 {
	m, k := expParts(x)
	return math.Ldexp(m.plus(wide{high: 1}).high, k)
}

// wideLog improves Go's logarithm of a positive, finite number by one step of Newton's method.
func wideLog(x float64) wide {
	fraction, exponent := math.Frexp(x)
	if fraction < math.Sqrt2/2 {
		fraction, exponent = 2*fraction, exponent-1
	}
	guess := math.Log(fraction)
	m, k := expParts(wide{high: -guess})
	scaled := math.Ldexp(fraction, k)
	correction := m.times(wide{high: scaled}).plus(exactSum(scaled, -1))
	return correction.plus(wide{high: guess}).plus(wideLn2.times(wide{high: float64(exponent)}))
}

func isPositiveFinite(x float64) bool { return x > 0 && x <= math.MaxFloat64 }

func exponential(x float64) float64 {
	if math.Abs(x) < 750 {
		return wideExp(wide{high: x})
	}
	return math.Exp(x)
}

func logarithm(x float64) float64 {
	if isPositiveFinite(x) {
		return wideLog(x).high
	}
	return math.Log(x)
}

func logarithm10(x float64) float64 {
	if isPositiveFinite(x) {
		return wideLog(x).times(wideInvLn10).high
	}
	return math.Log(x)
}

func power(x, y float64) float64 {
	rough := math.Pow(x, y)
	size := math.Abs(rough)
	staysInteger := y >= 0 && x == math.Trunc(x) && size < 1<<53
	switch {
	case math.IsNaN(x) && math.Abs(math.Mod(y, 2)) == 1:
		return math.Abs(x)
	case !isPositiveFinite(size) || size < smallestNormal || !isPositiveFinite(math.Abs(x)) || math.Abs(x) == 1:
		return withNaNOf(rough, x, y)
	case y == 2, y == 0.5, y == math.Trunc(y) && (x == 2 || staysInteger):
		return rough // In these cases Pow is exact, or rounds only once.
	}
	return math.Copysign(wideExp(wideLog(math.Abs(x)).times(wide{high: y})), rough)
}
