/**
 * `node tools/site.ts [--serve] [--base /PATH/] [--out DIR]` builds the documentation site with VitePress. The generator
 * is in a package of its own, site/, which is installed on first use. A dead link or an invalid diagram fails the build.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { brokenLinks } from './check/links.ts'
import { collectPages, sidebarSections, sitePath, unlistedPages } from './docs/site-pages.ts'

const PAGES = 'site/pages'
const VITEPRESS = 'node_modules/vitepress/bin/vitepress.js'

const { values } = parseArgs({
  options: {
    serve: { type: 'boolean' },
    base: { type: 'string', default: '/' },
    out: { type: 'string', default: 'site/dist' },
  },
})

const problems = [...brokenLinks(), ...unlistedPages()]
if (problems.length > 0) {
  console.error(problems.join('\n'))
  process.exit(1)
}

const installed = 'site/node_modules/.package-lock.json'
if (!existsSync(installed) || statSync(installed).mtimeMs < statSync('site/package-lock.json').mtimeMs)
  run('npm', ['install'])

rmSync(PAGES, { recursive: true, force: true })
for (const [path, contents] of collectPages()) {
  mkdirSync(dirname(join(PAGES, path)), { recursive: true })
  writeFileSync(join(PAGES, path), contents)
}
const sidebar = sidebarSections().map(({ text, entries }, index) => ({
  text,
  // The first sections are those of a newcomer. Any other opens when one of its pages is shown.
  collapsed: index > 2,
  items: entries.map((entry) => ({ text: entry.text, link: `/${sitePath(entry.file)}` })),
}))
writeFileSync(
  join(PAGES, 'site.json'),
  JSON.stringify({ sidebar, base: values.base, out: resolve(values.out) }),
)

run(process.execPath, [VITEPRESS, 'build'])
console.log(`The site is in ${values.out}.`)
if (values.serve) run(process.execPath, [VITEPRESS, 'preview', '--host', '127.0.0.1'])

/** Runs a command in site/, and exits if it fails. */
function run(command: string, args: readonly string[]): void {
  try {
    execFileSync(command, args, { cwd: 'site', stdio: 'inherit' })
  } catch (error) {
    console.error((error as Error).message)
    process.exit(1)
  }
}
