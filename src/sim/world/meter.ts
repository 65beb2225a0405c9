/** A Meter that counts nothing. No checker needs metrics, and they would take a tenth of a run's time. */
import type { MeterRegistry } from '#telemetry/metrics/meter-registry.ts'

export const uncounted: MeterRegistry = {
  counter: () => ({ add: () => {} }),
  gauge: () => ({ set: () => {} }),
  histogram: () => ({ observe: () => {} }),
  render: () => '',
}
