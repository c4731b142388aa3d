// Package mediastats measures the open media: for metrics, for the console's history, and for balancing.
package mediastats
