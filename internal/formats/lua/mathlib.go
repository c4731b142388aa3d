package lua

import "math"

// Random is the state of Redis's generator, which is the 48-bit one of POSIX's lrand48. It gives
// the same sequence on every server.
type Random uint64

// NewRandom returns the state that Redis starts with.
func NewRandom() Random { return seeded(0x1234abcd) }

func seeded(seed uint32) Random { return Random(seed)<<16 | 0x330e }

// next returns a number that is at least 0 and less than 1.
func (r *Random) next() float64 {
	*r = (*r*0x5deece66d + 0xb) & (1<<48 - 1)
	return float64(*r>>17%math.MaxInt32) / math.MaxInt32
}

func (s *State) openMath() {
	const radiansPerDegree = float64(math.Pi) / 180
	lib := s.library("math", []Entry{
		{"abs", func(s *State) int { return s.Return(Number(math.Abs(s.numberArg(1)))) }},
		{"ceil", unaryMath(math.Ceil, invalid())}, {"floor", unaryMath(math.Floor, invalid())}, {"sqrt", unaryMath(math.Sqrt, invalid())},
		{"exp", unaryMath(exponential, invalid())}, {"log", unaryMath(logarithm, invalid())}, {"log10", unaryMath(logarithm10, -invalid())},
		{"sin", unaryMath(math.Sin, invalid())}, {"cos", unaryMath(math.Cos, invalid())}, {"tan", unaryMath(math.Tan, invalid())},
		{"asin", unaryMath(math.Asin, -invalid())}, {"acos", unaryMath(math.Acos, -invalid())}, {"atan", unaryMath(math.Atan, invalid())},
		{"sinh", unaryMath(math.Sinh, invalid())}, {"cosh", unaryMath(math.Cosh, invalid())}, {"tanh", unaryMath(math.Tanh, invalid())},
		{"deg", unaryMath(func(x float64) float64 { return x / radiansPerDegree }, invalid())},
		{"rad", unaryMath(func(x float64) float64 { return x * radiansPerDegree }, invalid())},
		{"atan2", binaryMath(func(x, y float64) float64 { return withNaNOf(math.Atan2(x, y), x, y) })},
		{"fmod", binaryMath(func(x, y float64) float64 { return withNaNOf(math.Mod(x, y), x, y) })},
		{"pow", binaryMath(power)},
		{"frexp", mathFrexp}, {"ldexp", mathLdexp}, {"modf", mathModf}, {"max", mathMax}, {"min", mathMin},
		{"random", mathRandom}, {"randomseed", mathRandomSeed},
	})
	s.SetField(lib, "mod", lib.Field("fmod"))
	s.SetField(lib, "pi", Number(math.Pi))
	s.SetField(lib, "huge", Number(math.Inf(1)))
}

// unaryMath wraps a function. Scripts see the sign of a NaN: that of an argument is kept, and an
// argument outside of the domain gives undefined.
func unaryMath(fn func(float64) float64, undefined float64) Native {
	return func(s *State) int {
		x := s.numberArg(1)
		if !math.IsNaN(x) {
			x = fn(x)
			if math.IsNaN(x) {
				x = undefined
			}
		}
		return s.Return(Number(x))
	}
}

// binaryMath checks the second argument first, as Redis does.
func binaryMath(fn func(x, y float64) float64) Native {
	return func(s *State) int {
		y, x := s.numberArg(2), s.numberArg(1)
		return s.Return(Number(fn(x, y)))
	}
}

// withNaNOf replaces a result that is NaN with the NaN that C would give for the arguments.
func withNaNOf(result, x, y float64) float64 {
	switch {
	case !math.IsNaN(result):
		return result
	case math.IsNaN(x):
		return x
	case math.IsNaN(y):
		return y
	}
	return invalid()
}

func mathFrexp(s *State) int {
	fraction, exponent := math.Frexp(s.numberArg(1))
	return s.Return(Number(fraction), Int(exponent))
}

func mathLdexp(s *State) int {
	exponent := s.intArg(2)
	return s.Return(Number(math.Ldexp(s.numberArg(1), exponent)))
}

func mathModf(s *State) int {
	x := s.numberArg(1)
	whole, fraction := math.Trunc(x), 0.0
	if !math.IsInf(x, 0) {
		fraction = x - whole
	}
	return s.Return(Number(whole), Number(math.Copysign(fraction, x)))
}

func mathMax(s *State) int { return s.extreme(1) }
func mathMin(s *State) int { return s.extreme(-1) }

// extreme returns the argument that is largest when multiplied by sign.
func (s *State) extreme(sign float64) int {
	best := s.numberArg(1)
	for i := 2; i <= s.ArgCount(); i++ {
		s.Poll()
		if x := s.numberArg(i); x*sign > best*sign {
			best = x
		}
	}
	return s.Return(Number(best))
}

func mathRandom(s *State) int {
	fraction, low, args := s.Random.next(), 1, s.ArgCount()
	switch {
	case args == 0:
		return s.Return(Number(fraction))
	case args == 2:
		low = s.intArg(1)
	case args > 2:
		s.Errorf("wrong number of arguments")
	}
	high := s.intArg(args)
	s.argCheck(low <= high, args, "interval is empty")
	return s.Return(Number(math.Floor(fraction*float64(int32(high-low+1))) + float64(low)))
}

func mathRandomSeed(s *State) int {
	s.Random = seeded(uint32(s.intArg(1)))
	return 0
}
