/** `npm run playground`: the overlay and its trees in a browser (docs/overlay.md). */
import { messageOf } from '#kernel/fault.ts'
import { readFlags, refuse, wholeFlag } from './flags.ts'
import { servePlayground } from './overlay/playground-server.ts'

const flags = readFlags('playground', { port: { type: 'string' } })
const { url } = await servePlayground(wholeFlag(flags, 'port', 8710, 0)).catch((thrown: unknown) =>
  refuse('playground', `${messageOf(thrown)}. Choose another port with --port`),
)
console.log(`open ${url}; ctrl-C ends it`)
