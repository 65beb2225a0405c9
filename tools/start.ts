/**
 * Runs `drover dev` of a checkout from the bundle, which it first brings up to date. From the sources, each of the
 * cluster's threads would strip the types of hundreds of files and load them one by one.
 */
import { pathToFileURL } from 'node:url'
import { bundle } from './release/bundle.ts'

const main = await bundle().then(
  (path) => pathToFileURL(path).href,
  (error: Error) => {
    // The checkout may be read-only, or installed without its development dependencies.
    const [reason] = error.message.split('\n')
    console.error(`drover: starting from the sources, which is slower, because bundling failed: ${reason}`)
    return import.meta.resolve('#cli/main.ts')
  },
)
await import(main)
