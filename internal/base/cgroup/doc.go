// Package cgroup reads the limits of this process's control group, in version 1 or 2.
package cgroup
