"""Decides what a guarantee's finding means: a violation, a warning, or an uncertainty. Start at `findings`.

client_writes, lost_writes, lost_appends   acknowledged writes that were lost
fault_impact, gray_faults, dns_outages     findings during data faults, gray failures and DNS faults
refused_promotions, indefinite_errors      findings that a setting or a client causes
impact                                     one sentence for each type of violation
"""
