package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

func addMinReplicasFlag(cmd *cobra.Command, to *int32) {
	cmd.Flags().Int32Var(to, "min-replicas", 0, "writes wait while fewer replicas than this can be written (0: as the cluster's min-replicas)")
}

// minimumText returns what follows a medium's redundancy in a summary.
func minimumText(v *atollv1.Volume) string {
	switch {
	case v.EffectiveMinReplicas == 0:
		return ""
	case v.MinReplicas == 0:
		return fmt.Sprintf(", min-replicas %d (the cluster's)", v.EffectiveMinReplicas)
	}
	return fmt.Sprintf(", min-replicas %d", v.EffectiveMinReplicas)
}
