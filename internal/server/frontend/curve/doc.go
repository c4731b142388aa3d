// Package curve connects the Curve gateway to the control API.
package curve
