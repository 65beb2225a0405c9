/**
 * `npm run release -- --out DIR`: builds the release artifacts (docs/internals/releasing.md), but publishes nothing.
 * Unlike `npm pack`, it requires cargo, and adds the licences of the compiled crates to the package.
 * With `--unreleased`, as in tests, it accepts uncommitted changes and a changelog that is ahead of the version.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { ownRelease } from '#service/runtime/release.ts'
import { checkCrateHashes, readManifest } from './check/crate-hashes.ts'
import { readFlags, exitWithError } from './lib/flags.ts'
import { BINARIES } from './release/binaries.ts'
import { bundle, DIST, ROOT } from './release/bundle.ts'
import { type Crate, licenceTexts, linkedCrates } from './release/crates.ts'
import { isPermissive, spdxOf } from './release/licences.ts'
import { removePrepareScript } from './release/postpack.ts'
import { fetchPrebuilds } from './release/prebuilds.ts'

const flags = readFlags('release', {
  out: { type: 'string', default: '.drover/release' },
  unreleased: { type: 'boolean' },
})
const out = resolve(flags.out)
const version = ownRelease()
const crates = linkedCrates()
const blockers = releaseBlockers(crates)
if (blockers.length > 0) exitWithError('release', blockers.join('\n'))

await bundle()
fetchPrebuilds()
writeFileSync(join(DIST, 'third-party-licences.txt'), licenceTexts(crates))
mkdirSync(out, { recursive: true })
const tarball = run('npm', 'pack', '--ignore-scripts', '--pack-destination', out)
removePrepareScript(join(out, tarball), join(ROOT, 'package.json'))
const files = [
  tarball,
  write(`drover-${version}.cdx.json`, createSbom(crates)),
  write(`drover-${version}.provenance.json`, provenance()),
]
const sums = files.map(
  (name) =>
    `${createHash('sha256')
      .update(readFileSync(join(out, name)))
      .digest('hex')}  ${name}\n`,
)
writeFileSync(join(out, 'SHA256SUMS'), sums.join(''))
console.log(`${out}\n${sums.join('')}`)

function releaseBlockers(linked: readonly Crate[]): string[] {
  const found = [...checkCrateHashes()]
  if (!flags.unreleased && run('git', 'status', '--porcelain') !== '') found.push('commit your changes first')
  if (
    !flags.unreleased &&
    /^## (\S+)/m.exec(readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8'))?.[1] !== version
  )
    found.push(`start CHANGELOG.md with a section "## ${version}"`)
  for (const { name, license } of linked)
    if (!isPermissive(spdxOf(license))) found.push(`replace the crate ${name}: its licence is ${license}`)
  return found
}

/**
 * Builds the software bill of materials in CycloneDX format: npm's list of packages, plus the linked crates.
 */
function createSbom(linked: readonly Crate[]): object {
  const sbom = JSON.parse(
    run(
      'npm',
      'sbom',
      '--sbom-format=cyclonedx',
      '--sbom-type=application',
      '--omit=dev',
      '--package-lock-only',
    ),
  ) as { metadata: { component: { name: string } }; components: object[] }
  sbom.metadata.component.name = 'drover' // npm would use the directory's name
  for (const crate of linked) {
    const purl = `pkg:cargo/${crate.name}@${crate.version}`
    const licenses = [{ expression: spdxOf(crate.license) }]
    sbom.components.push({
      'bom-ref': purl,
      type: 'library',
      name: crate.name,
      version: crate.version,
      purl,
      licenses,
    })
  }
  return sbom
}

function provenance(): object {
  const binaries = BINARIES.map((binary) => ({
    file: `${binary.folder}/${binary.file}`,
    target: binary.target,
    ...readManifest(binary),
  }))
  return { version, commit: run('git', 'rev-parse', 'HEAD'), node: process.version, binaries }
}

function write(name: string, content: object): string {
  writeFileSync(join(out, name), `${JSON.stringify(content, null, 2)}\n`)
  return name
}

function run(command: string, ...args: readonly string[]): string {
  return execFileSync(command, args, { cwd: ROOT, encoding: 'utf8' }).trim()
}
