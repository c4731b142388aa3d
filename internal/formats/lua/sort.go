package lua

// sorter is a quicksort with the median of three as the pivot. It is not stable, and scripts see
// the order of equal elements, so the sequence of comparisons must stay as it is.
type sorter struct {
	s     *State
	table *Table
	order Value // order is the comparison function, or nil for the < operator.
}

func tableSort(s *State) int {
	q := sorter{s: s, table: s.tableArg(1)}
	if !s.Arg(2).IsNil() {
		q.order = s.typedArg(2, TypeFunction)
	}
	q.sort(1, q.table.Len())
	return 0
}

func (q *sorter) less(a, b Value) bool {
	if q.order.IsNil() {
		q.s.Poll()
		return q.s.compare(opLess, a, b)
	}
	return q.s.Call(q.order, a, b).Truth()
}

func (q *sorter) swap(i, j int) {
	a, b := q.table.At(i), q.table.At(j)
	q.s.setAt(q.table, i, b)
	q.s.setAt(q.table, j, a)
}

// arrange puts two elements in order, and reports whether it had to swap them.
func (q *sorter) arrange(i, j int) bool {
	wrong := q.less(q.table.At(j), q.table.At(i))
	if wrong {
		q.swap(i, j)
	}
	return wrong
}

// sort recurses only into the smaller part, which limits the depth to the logarithm of the size.
func (q *sorter) sort(low, high int) {
	for low < high {
		q.arrange(low, high)
		if high-low == 1 {
			return
		}
		middle := (low + high) / 2
		if !q.arrange(low, middle) {
			q.arrange(middle, high)
		}
		if high-low == 2 {
			return
		}
		if at := q.partition(low, middle, high); at-low < high-at {
			q.sort(low, at-1)
			low = at + 1
		} else {
			q.sort(at+1, high)
			high = at - 1
		}
	}
}

// partition returns where the element from the middle ends up.
func (q *sorter) partition(low, middle, high int) int {
	pivot := q.table.At(middle)
	q.s.Push(pivot) // the order function may remove it from the table
	q.swap(middle, high-1)
	for i, j := low+1, high-2; ; i, j = i+1, j-1 {
		for ; q.less(q.table.At(i), pivot); i++ {
			q.checkOrder(i <= high)
		}
		for ; q.less(pivot, q.table.At(j)); j-- {
			q.checkOrder(j >= low)
		}
		if j < i {
			q.swap(high-1, i)
			q.s.Pop()
			return i
		}
		q.swap(i, j)
	}
}

func (q *sorter) checkOrder(inRange bool) {
	if !inRange {
		q.s.Errorf("invalid order function for sorting")
	}
}
