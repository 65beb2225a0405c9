/**
 * Worker process for `npm run sim -- --jobs N`: runs the seeds that its parent sends, until the parent
 * disconnects.
 */
import { laneHere, type SeedOrder } from './lanes.ts'

const lane = laneHere()
// Only the parent handles Ctrl-C, so that running seeds can finish.
process.on('SIGINT', () => {})
process.on('message', (order: SeedOrder) => {
  void lane.run(order).then((report) => process.send?.(report))
})
