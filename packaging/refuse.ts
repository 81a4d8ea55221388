/** Runs before `npm pack` and `npm publish` in the repository, and names the right command. */

// With the repository's package.json, an installation would include all packages that are already in the bundle.
console.error(
  'starling is not packed from its sources: npm run npm-package, then npm publish the tarball',
)
process.exitCode = 1
