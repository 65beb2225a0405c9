/**
 * Worker process for `npm run sim -- --jobs N`: runs the seeds that its parent sends, until the parent
 * disconnects.
 */
import { createLocalRunner, type SeedJob } from './seed-runners.ts'

const runner = createLocalRunner()
// Only the parent handles Ctrl-C, so that running seeds can finish.
process.on('SIGINT', () => {})
process.on('message', (job: SeedJob) => {
  void runner.run(job).then((report) => process.send?.(report))
})
