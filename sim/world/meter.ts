/**
 * No-op metrics registry. No checker needs metrics, and recording them would take a tenth of a run's time.
 */
import type { ScrapableMeter } from '#base/io/meter.ts'

export const noopMeter: ScrapableMeter = {
  counter: () => ({ add: () => {} }),
  gauge: () => ({ set: () => {} }),
  additiveGauge: () => ({ set: () => {} }),
  histogram: () => ({ observe: () => {} }),
  render: () => '',
}
