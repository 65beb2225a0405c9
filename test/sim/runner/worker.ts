/** One lane of `npm run sim -- --jobs N`: runs the seeds that its parent orders, until the parent ends. */
import { laneHere, type SeedOrder } from './lanes.ts'

const lane = laneHere()
// Only the parent reacts to ctrl-C: it lets the running seeds finish.
process.on('SIGINT', () => {})
process.on('message', (order: SeedOrder) => {
  void lane.run(order).then((report) => process.send?.(report))
})
