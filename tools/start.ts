/**
 * Runs `drover dev` of a checkout from the bundle, which it first brings up to date. From the sources, each of the
 * cluster's threads would strip the types of hundreds of files and load them one by one.
 */
import { pathToFileURL } from 'node:url'

await import(await findMain())

async function findMain(): Promise<string> {
  // esbuild is written in Go, and by default spends a third of its time collecting garbage.
  process.env['GOGC'] ??= '800'
  try {
    const [{ bundle }, esbuild] = await Promise.all([import('./release/bundle.ts'), import('esbuild')])
    return pathToFileURL(await bundle().finally(() => void esbuild.stop())).href
  } catch (error) {
    // The checkout may be read-only, or installed without its development dependencies.
    const [reason] = (error as Error).message.split('\n')
    console.error(`drover: starting from the sources, which is slower, because bundling failed: ${reason}`)
    return import.meta.resolve('#cli/main.ts')
  }
}
