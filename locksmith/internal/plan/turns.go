package plan

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// ReadForecastWith is [ReadForecast] for a caller that has just read the fleet.
func ReadForecastWith(ctx context.Context, g *slots.Group, fleet *slots.Snapshot, now time.Time) (*Forecast, error) {
	usual, err := ReadUsual(ctx, g)
	if err != nil {
		return nil, err
	}
	return forecast(fleet, g.Name(), usual, now), nil
}
