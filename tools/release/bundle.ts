/**
 * Builds `dist/`, the JavaScript that the package ships. Node does not run TypeScript below `node_modules`,
 * and a process starts several times faster from a few files than from hundreds.
 *
 * All output goes into one directory, so a reference to the entry point of a thread or process is rewritten
 * to the bundled file there. Every other use of `import.meta.url` still resolves to the location of the
 * source file.
 */
import { hash } from 'node:crypto'
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join, relative } from 'node:path'
import { build, type BuildOptions, type Plugin } from 'esbuild'
import { COMMIT_FILE, describeCommit } from '#service/runtime/release.ts'
import { withConstants } from './constants.ts'

export const ROOT = join(import.meta.dirname, '..', '..')
export const DIST = join(ROOT, 'dist')

const ENTRIES = [
  'src/cli/main.ts',
  'src/service/*/workers/*.ts',
  'src/cli/dev/watchdog.ts',
  'src/service/snapshot/scheduled-run.ts',
  'src/base/io/node/disk/liveness-probe.ts',
]
/**
 * Packages that are inlined because every thread loads them, and resolving their many small files would slow
 * its start.
 */
const INLINED = ['@bufbuild/protobuf', 'lru-cache', 'valibot']
/** Everything that determines the bundle. */
const INPUTS = [
  'src/**/*.{ts,json}',
  '{package,tsconfig}.json',
  'tools/release/{bundle,constants}.ts',
  ...['esbuild', ...INLINED].map((name) => `node_modules/${name}/package.json`),
]
/** Holds the digest of the inputs. It is written last, so an interrupted build is repeated. */
const DIGEST_FILE = 'inputs.sha256'
/** A declaration of a module that is not `const`. Only those start in the first column. */
const VARIABLE = /^(export )?(let|var) /m
const OWN_URL = /(['`])[\w./-]*\/([\w${}-]+)\.ts\1,\s*import\.meta\.url|import\.meta\.url/g

/**
 * Builds the bundle unless it is up to date, records the commit, and returns the path of its main file.
 *
 * @param root the root directory of this project or of a copy
 */
export async function bundle(root = ROOT): Promise<string> {
  const dist = join(root, 'dist')
  const main = join(dist, 'main.js')
  const digestFile = join(dist, DIGEST_FILE)
  const inputs = readInputs(root)
  const digest = `${hash('sha256', [...inputs].flat().join('\0'))}\n`
  if (!hasText(digestFile, digest)) {
    mkdirSync(dist, { recursive: true })
    rmSync(digestFile, { force: true })
    await rebuild(root, dist, inputs)
    replaceFile(digestFile, digest)
  }
  // It is not an input, so that a new commit with the same sources needs no new build.
  const commit = describeCommit(root) ?? ''
  if (!hasText(join(dist, COMMIT_FILE), commit)) replaceFile(join(dist, COMMIT_FILE), commit)
  return main
}

function hasText(path: string, text: string): boolean {
  return existsSync(path) && readFileSync(path, 'utf8') === text
}

/** Returns the text of each input, by its path from the root. */
function readInputs(root: string): ReadonlyMap<string, string> {
  const files = globSync(INPUTS, { cwd: root }).filter((file) => !file.endsWith('.test.ts'))
  return new Map(files.sort().map((file) => [file, readFileSync(join(root, file), 'latin1')]))
}

async function rebuild(root: string, dist: string, inputs: ReadonlyMap<string, string>): Promise<void> {
  const entryPoints = globSync(ENTRIES, { cwd: root, exclude: ['**/*.test.ts'] }).sort()
  const { dependencies } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    dependencies: object
  }
  const options = {
    absWorkingDir: root,
    entryNames: '[name]',
    outdir: dist,
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    external: Object.keys(dependencies).filter((name) => !INLINED.includes(name)),
    plugins: [
      rewriteImportMetaUrls(
        dist,
        entryPoints.map((entry) => basename(entry, '.ts')),
        [...inputs].flatMap(([file, text]) =>
          file.endsWith('.ts') && text.includes('import.meta.url') ? file : [],
        ),
      ),
      httpWithoutFetch,
      keepLicenceNotices,
    ],
    write: false,
  } satisfies BuildOptions
  // Commands load on demand, which splits their code into many small chunks. Worker threads start faster from a
  // build of their own, which has a few large ones.
  const groups = Map.groupBy(entryPoints, (entry) => entry.includes('workers')).values()
  const builds = await Promise.all([...groups].map((group) => build({ ...options, entryPoints: group })))
  // Node parses the `imports` of the nearest package.json again for every import, and the bundle uses none of them.
  const manifest = { path: join(dist, 'package.json'), text: '{ "type": "module" }\n' }
  const outputFiles = [manifest, ...builds.flatMap((result) => result.outputFiles)]
  for (const old of globSync('*', { cwd: dist }))
    if (!outputFiles.some(({ path }) => basename(path) === old)) rmSync(join(dist, old), { force: true })
  const isConstant = (file: string): boolean => inputs.has(file) && !VARIABLE.test(inputs.get(file) as string)
  for (const { path, text } of outputFiles) replaceFile(path, await withConstants(text, isConstant))
}

/** Replaces a file atomically, because other processes may be loading or building it. */
function replaceFile(path: string, text: string): void {
  const temporary = join(path, '..', `.${process.pid}.tmp`)
  writeFileSync(temporary, text)
  renameSync(temporary, path)
}

/**
 * Builds the bundle, and makes tests, benchmarks and chaos tests start their processes from it, so that they
 * run the shipped code (test/support/drover-process.ts).
 */
export async function startProcessesFromBundle(): Promise<void> {
  process.env['TEST_DROVER_MAIN'] ??= await bundle()
}

/**
 * Avoids importing `node:http`. An import reads all its exports, which loads all of `fetch` and costs a tenth
 * of the startup time (Node 24.21).
 */
const httpWithoutFetch: Plugin = {
  name: 'http-without-fetch',
  setup(plugin) {
    plugin.onResolve({ filter: /^node:http$/ }, ({ path }) => ({ path, namespace: 'builtin' }))
    plugin.onLoad({ filter: /./, namespace: 'builtin' }, () => ({
      contents:
        "export const { Agent, createServer, request, STATUS_CODES, validateHeaderName, validateHeaderValue } = process.getBuiltinModule('node:http')",
    }))
  },
}

/**
 * Keeps the licence of inlined code: the file's copyright header, or else its package's LICENSE.md. esbuild drops
 * every comment that does not begin with `/*!`.
 */
const keepLicenceNotices: Plugin = {
  name: 'kept-notices',
  setup: (plugin) =>
    plugin.onLoad({ filter: /node_modules.*\.m?js$/ }, ({ path }) => {
      const source = readFileSync(path, 'utf8')
      const licence = path.replace(/(.*node_modules.[\w-]+).*/, '$1/LICENSE.md')
      const notice =
        /^\/\/ Copyright.*\n(?:\/\/.*\n)*/.exec(source)?.[0] ??
        (licence !== path && existsSync(licence) ? readFileSync(licence, 'utf8') : undefined)
      return { contents: notice === undefined ? source : `/*!\n${notice}*/\n${source}` }
    }),
}

/** @param files those that use `import.meta.url`. esbuild reads the others much faster by itself. */
function rewriteImportMetaUrls(dist: string, entries: readonly string[], files: readonly string[]): Plugin {
  const filter = new RegExp(`(${files.map((file) => file.replaceAll(/\W/g, '.')).join('|')})$`)
  const rewritten = (path: string): string =>
    readFileSync(path, 'utf8').replaceAll(OWN_URL, (_, quote?: string, name?: string) => {
      if (name === undefined) return `new URL(${JSON.stringify(relative(dist, path))}, import.meta.url).href`
      if (quote === "'" && !entries.includes(name))
        throw new Error(`${path} starts ${name}.ts: add that file to ENTRIES in tools/release/bundle.ts`)
      return `${quote}./${name}.js${quote}, import.meta.url`
    })
  return {
    name: 'own-urls',
    setup: (plugin) => plugin.onLoad({ filter }, ({ path }) => ({ contents: rewritten(path), loader: 'ts' })),
  }
}

if (import.meta.main) await bundle()
