// Finds the `ottla` command. Each platform has a package of its own with the binary.

/** @returns {string} */
function findBinary() {
  if (process.env.OTTLA_BINARY) return process.env.OTTLA_BINARY;
  const platform = `${process.platform}-${process.arch}`;
  try {
    return require.resolve(`ottla-${platform}/bin/ottla`);
  } catch {
    throw new Error(
      /^(linux|darwin)-(x64|arm64)$/.test(platform)
        ? `the package ottla-${platform} is missing: install its .tgz file from the same build as this package, or set OTTLA_BINARY to the path of ottla`
        : `Ottla has no binary for ${platform}: on Windows, use WSL; elsewhere, build it with Cargo, and set OTTLA_BINARY to its path`,
    );
  }
}

exports.findBinary = findBinary;
