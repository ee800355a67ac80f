// Linked into the static program of `.ci/archive`, so that it ignores /etc/nsswitch.conf.
//
// Even a static glibc loads the modules that this file names, such as systemd's `myhostname`, and can crash in them.
// `files` and `dns` are built in, and need no module.
#include <nss.h>
#include <stdlib.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static program needs glibc 2.34 or later to resolve host names"
#endif

__attribute__((constructor)) static void use_built_in_services(void) {
    if (__nss_configure_lookup("hosts", "files dns") != 0) abort();
    // For the home directory, if HOME is not set.
    if (__nss_configure_lookup("passwd", "files") != 0) abort();
}
