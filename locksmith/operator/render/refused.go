package render

import (
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/slots"
)

// printRefused lists the FleetLock clients that wait for a slot.
func printRefused(w io.Writer, clients []slots.RefusedClient) {
	if len(clients) == 0 {
		return
	}
	fmt.Fprintln(w, "\nREFUSED FLEETLOCK CLIENT\tSINCE\tLAST ASKED\tWHY")
	for _, c := range clients {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", Cell(c.ID), age(c.Since), age(c.Asked), Cell(c.Reason.String()))
	}
	if len(clients) >= slots.MaxRefusedClients {
		fmt.Fprintf(w, "More clients may be waiting: at most %d are listed.\n", slots.MaxRefusedClients)
	}
}
