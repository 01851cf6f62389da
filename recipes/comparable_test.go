package recipes

import (
	"reflect"
	"testing"
)

// Programs compare these types, or use them as keys of maps. A field of a func, a slice or a map would keep them from compiling.
func TestRecipesAreComparable(t *testing.T) {
	for _, typ := range []reflect.Type{
		reflect.TypeFor[Attempt](), reflect.TypeFor[Candidacy](), reflect.TypeFor[DoubleBarrier](), reflect.TypeFor[Election](),
		reflect.TypeFor[Latch](), reflect.TypeFor[Locker](), reflect.TypeFor[Mutex](), reflect.TypeFor[Queue](),
		reflect.TypeFor[Round](), reflect.TypeFor[RWMutex](), reflect.TypeFor[Semaphore](),
	} {
		if !typ.Comparable() {
			t.Errorf("%v is not comparable", typ)
		}
	}
}
