// Runs the rest of its command line without the rights of an administrator, which every program has under Wine.
#include <windows.h>

int main(void) {
    BYTE administrators[SECURITY_MAX_SID_SIZE];
    DWORD size = sizeof administrators, status = 127;
    SID_AND_ATTRIBUTES disabled = {administrators, 0};
    HANDLE own, restricted;
    STARTUPINFOW start;
    PROCESS_INFORMATION child;
    GetStartupInfoW(&start);
    WCHAR *command = wcschr(GetCommandLineW(), L' ') + 1;
    if (CreateWellKnownSid(WinBuiltinAdministratorsSid, NULL, administrators, &size)
        && OpenProcessToken(GetCurrentProcess(), TOKEN_ALL_ACCESS, &own)
        && CreateRestrictedToken(own, 0, 1, &disabled, 0, NULL, 0, NULL, &restricted)
        && CreateProcessAsUserW(restricted, NULL, command, NULL, NULL, TRUE, 0, NULL, NULL, &start, &child)) {
        WaitForSingleObject(child.hProcess, INFINITE);
        GetExitCodeProcess(child.hProcess, &status);
    }
    return status;
}
